//! `swell setup`: turns this machine into a cluster of its own, or brings a lost one back on it,
//! and logs its user in.

use std::{
    io::Write as _,
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Command, Stdio},
};

use nix::unistd::User;
use serde_json::{Value, json};

use super::{
    cert::AuthorityArgs,
    destination::{BucketArgs, ChoiceArgs, recipients},
    setup_deployments::{self, Outcome},
    setup_destination::{self, Wanted},
    setup_restore::restore_cluster,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    install::{
        PROGRAM, checks, cluster,
        machine::{Machine, settings_of},
        plan::{
            Naming,
            setup::{self, ENVIRONMENT, Options},
        },
        restored,
        steps::Installer,
    },
    recovery::RestoreSource,
    trust,
};
use swell_api::access::{certificate::AuthorityRequest, token::NewToken};
use swell_client::{Client, api};
use swell_values::principal::Role;

/// Options of `swell setup`
#[derive(Debug, clap::Args)]
pub struct SetupArgs {
    #[command(flatten)]
    naming: Naming,
    #[command(flatten)]
    authority: AuthorityArgs,
    /// Order no certificates for domains, such as behind a load balancer that serves HTTPS
    #[arg(long, conflicts_with = "AuthorityArgs")]
    no_acme: bool,
    /// Allow no registry and no package host, so that builds download nothing until you allow it
    #[arg(long)]
    no_downloads: bool,
    #[command(flatten)]
    backups: BackupArgs,
}

/// The flags that name the destination of a new cluster, or that of a lost one.
#[derive(Debug, Clone, clap::Args)]
#[command(group = clap::ArgGroup::new("location"))]
#[command(group = clap::ArgGroup::new("of_location")
    .args(["key", "endpoint", "region", "credentials"]).multiple(true).requires("location"))]
#[command(group = clap::ArgGroup::new("of_restore")
    .args(["generation", "skip_damaged"]).multiple(true).requires("restore")
    .conflicts_with("destination"))]
struct BackupArgs {
    /// Copy backups and snapshots of data to this mounted directory, or to s3://BUCKET/PREFIX
    #[arg(long, value_name = "LOCATION", group = "location")]
    destination: Option<String>,
    /// File of public keys for --destination; can be repeated [default: create a recovery key]
    #[arg(long, value_name = "FILE", requires = "destination", conflicts_with = "key")]
    to: Vec<PathBuf>,
    /// Bring back a lost cluster, with its applications and their data, from this destination
    #[arg(long, value_name = "LOCATION", group = "location", requires = "key")]
    #[arg(conflicts_with_all = ["AuthorityArgs", "no_acme", "no_downloads"])]
    restore: Option<String>,
    /// File with the recovery key for --restore, or new file for it with --destination [default:
    /// /root/swell-recovery.key]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    #[command(flatten)]
    bucket: BucketArgs,
    #[command(flatten)]
    choice: ChoiceArgs,
}

impl BackupArgs {
    /// Reads the files that the flags name. Returns what to restore, and the destination to set.
    fn read(self) -> Result<(Option<RestoreSource>, Wanted)> {
        let Self { destination, to, restore, key, bucket, choice } = self;
        let address = |location: Option<String>| location.map(|it| bucket.clone().address(it));
        let restored = address(restore).transpose()?.zip(key.clone());
        let source = restored.map(|(address, key)| choice.source(address, key));
        let address = address(destination).transpose()?;
        Ok((source, Wanted { address, recipients: recipients(&to)?, key }))
    }
}

/// Runs `swell setup`.
pub async fn run(context: &Context, args: SetupArgs) -> Result<Exit> {
    let (source, wanted) = args.backups.clone().read()?;
    let mut options = options(args)?;
    let installer = Installer::begin(context, None)?;
    let record = match source {
        Some(source) => Some(restore_cluster(context, source, &mut options.naming).await?),
        None => None,
    };

    let machine = Machine::observe()?;
    let roles = if machine.is_restored {
        let was_server = record.as_ref().is_some_and(|record| record.name == record.lost_server);
        Some(restored::bring_back(context, &installer, &machine, &options, was_server).await?)
    } else {
        let plan = setup::plan(&machine, &options)?;
        checks::before(context, &machine, &plan)?;
        installer.run(&plan).await?;
        None
    };

    let client = cluster::local_client(context)?;
    let user = invoking_user(context);
    if let Some(user) = &user {
        log_in(context, &client, user).await?;
    }
    let outcomes = match record {
        Some(record) => setup_deployments::bring_back(context, &client, record).await?,
        None => Vec::new(),
    };
    let arranged = setup_destination::arrange(context, &client, wanted).await?;

    let server = settings_of(Role::Server)?;
    let name: String = server.parsed("name").unwrap_or(machine.host_name);
    let addr = match server.parsed::<String>("advertise") {
        Some(advertised) => format!("https://{advertised}"),
        None => client.addr().to_owned(),
    };
    let hash = client.send(api::get_authority()).await?.view.hash;
    let result = json!({
        "name": name, "addr": addr, "ca_hash": hash,
        "environment": roles.is_none().then_some(ENVIRONMENT), "user": user.map(|user| user.name),
        "destination": arranged.location,
        "recovery_key": arranged.key.as_ref().map(|key| key.to_string_lossy()),
        "deployments": Vec::from_iter(outcomes.iter().map(outcome_json)),
    });
    context.output.result(&result, || {
        let steps = match &roles {
            Some(roles) => after_restore(&addr, roles, &outcomes),
            None => next_steps(&name, &addr, &hash),
        };
        format!("{steps}\n{}", arranged.advice())
    })?;
    Ok(if outcomes.iter().all(|it| it.failure.is_none()) { Exit::Done } else { Exit::Failed })
}

fn outcome_json(Outcome { name, failure }: &Outcome) -> Value {
    json!({ "name": name, "failure": failure.as_ref().map(Failure::to_json) })
}

fn options(args: SetupArgs) -> Result<Options> {
    let authority = args.authority.request()?;
    if authority.authority.as_ref().is_some_and(|url| !url.starts_with("https://")) {
        return Err(Failure::usage("--authority must be the https URL of an ACME directory"));
    }
    if authority.ca.as_deref().is_some_and(|pem| trust::parse(pem).is_err()) {
        return Err(Failure::usage("--authority-ca must be a PEM file with a certificate"));
    }
    Ok(Options {
        naming: args.naming,
        authority: (authority != AuthorityRequest::default()).then_some(authority),
        no_acme: args.no_acme,
        no_downloads: args.no_downloads,
    })
}

/// The user who ran sudo. Root itself needs no login on a server.
fn invoking_user(context: &Context) -> Option<User> {
    let user = User::from_name(&(context.var)("SUDO_USER")?).ok()??;
    (!user.uid.is_root()).then_some(user)
}

/// Gives `user` an administrator's token, unless the user is logged in already.
async fn log_in(context: &Context, client: &Client, user: &User) -> Result<()> {
    if as_user(user, client, "whoami").output()?.status.success() {
        return Ok(());
    }

    let name = &user.name;
    let token =
        NewToken { why: Some("swell setup".to_owned()), ..NewToken::new(name, Role::Admin) };
    let secret = client.send(api::create_token(&token)).await?.view.token.unwrap_or_default();
    let mut login = as_user(user, client, "login");
    login.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut login = login.spawn()?;
    if let Some(mut input) = login.stdin.take() {
        // If the login has ended early, its own error says why.
        input.write_all(secret.as_bytes()).ok();
    }

    let ended = login.wait_with_output()?;
    if ended.status.success() {
        context.output.progress(format!("logged {name} in as an administrator"));
    } else {
        let why = String::from_utf8_lossy(&ended.stderr);
        context.output.warn(format!("failed to log {name} in, so use sudo: {}", why.trim()));
    }
    Ok(())
}

/// A command of this program that runs as `user`, so that root never writes into a user's home.
fn as_user(user: &User, client: &Client, command: &str) -> Command {
    let mut program = Command::new(PROGRAM);
    program.args([command, "--addr", client.addr()]);
    program.uid(user.uid.as_raw()).gid(user.gid.as_raw());
    program.current_dir("/").env_clear().env("HOME", &user.dir);
    program
}

fn outcome_line(Outcome { name, failure }: &Outcome) -> String {
    let Some(failure) = failure else { return format!("\n{name} is back.") };
    let hint = failure.hint_text().unwrap_or("correct that, and run this command again");
    format!("\n{name} is not back: {}\n  hint: {hint}", failure.detail())
}

fn after_restore(addr: &str, roles: &[Role], outcomes: &[Outcome]) -> String {
    let deployments: String = outcomes.iter().map(outcome_line).collect();
    let others = if roles.is_empty() {
        "The backup has no agent, runner or gateway of this machine's name. If the lost machine\n\
         had them, run this command again with its name as --name."
            .to_owned()
    } else {
        let names = Vec::from_iter(roles.iter().map(Role::to_string)).join(", ");
        format!("This machine's other roles are back: {names}.")
    };
    format!(
        "
The restored server runs at {addr}.
{others}{deployments}

See whether anything must be deployed again:
  swell status

Revoke again what was revoked after the backup. Then let people back in:
  swell cluster resume-access
"
    )
}

fn next_steps(name: &str, addr: &str, hash: &str) -> String {
    format!(
        "
{name} is ready: a server, a runner, a gateway, and a target in {ENVIRONMENT}.

Deploy a project. Point its DNS name at this machine, and run in its directory:
  swell launch --domain shop.example.com

Work from a laptop. Create a token here, and log in there:
  swell token create NAME --role admin
  export SWELL_ADDR={addr}
  swell login --ca-hash {hash}

Add a machine as an agent, server, runner or gateway. This prints the line to run there:
  swell cluster token --role agent
"
    )
}

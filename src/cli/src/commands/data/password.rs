//! `swell data rotate-password`: changes the password of an accessory that runs PostgreSQL.
//!
//! The servers store the new password first, so whichever one the database has is a version of the
//! secret. A command beside the database then sets it, and the servers restart the application.
//! After an interruption, the same steps are taken again with the stored password.

use std::{
    convert::Infallible,
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};

use crate::{
    commands::{choose, restart, run::send_chunk, secret::read_value, task::follow_output},
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    input::parse,
};
use swell_api::{
    access::secret::RevealSecret,
    fleet::accessory::{ConfirmPasswordChange, CreatePasswordChange, PasswordChangeView},
    request::Why,
    rollout::task::CreateTask,
};
use swell_client::{Client, api};
use swell_records::task::TaskState;
use swell_values::{
    ids::{EnvironmentName, PipelineName, ServiceName},
    secret::SecretId,
    units::Millis,
};

/// Sets the password, with the accessory's host and port as arguments. Its input has the new
/// password, and then the others that it tries if the accessory's own does not open the database.
///
/// No password is ever an argument of a program, and the session turns off whatever would log its
/// statement. The command `\password` of `psql` is of no use here: in a container without
/// `/dev/tty`, it creates a file of that name, and reads its second answer from there.
const SCRIPT: &str = r#"export PGHOST="$1" PGPORT="$2" PGUSER="${POSTGRES_USER:-postgres}"
export PGDATABASE=postgres PGCONNECT_TIMEOUT=10
opens() { PGPASSWORD="$1" psql -Xwqc '' </dev/null; }
IFS= read -r new || exit 2
old="${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE")}"
until opens "$old"; do IFS= read -r old || exit 3; done
printf '%s\n' "SELECT set_config(name, value, false) FROM pg_settings JOIN (VALUES
  ('log_statement', 'none'), ('log_min_error_statement', 'panic'), ('pgaudit.log', 'none'),
  ('log_min_duration_statement', '-1'), ('log_min_duration_sample', '-1'),
  ('log_transaction_sample_rate', '0'), ('pg_stat_statements.track_utility', 'off')
) AS quiet (name, value) USING (name);" \
  '\set new `printf %s "$NEW"`' "ALTER ROLE CURRENT_USER PASSWORD :'new';" |
  NEW="$new" PGPASSWORD="$old" psql -Xwq -v ON_ERROR_STOP=1 -v VERBOSITY=terse >/dev/null &&
  opens "$new"
"#;
const SCRIPT_TIMEOUT: Millis = Millis::from_secs(120);
/// How much of the script's output a failure shows.
const OUTPUT_BYTES_MAX: usize = 4096;

/// `swell data rotate-password ACCESSORY`
#[derive(Debug, clap::Args)]
pub struct RotatePasswordArgs {
    /// Pipeline and name of the accessory, such as shop+db
    accessory: String,
    /// Environment to change [default: the only one]
    #[arg(long, short = 'e', value_name = "NAME")]
    env: Option<String>,
    /// File with the new password, or - for standard input [default: a random password]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    why: Option<String>,
}

/// The database whose password changes.
struct Database<'a> {
    context: &'a Context,
    client: &'a Client,
    /// Such as `shop+db`.
    accessory: PipelineName,
    name: ServiceName,
    environment: EnvironmentName,
}

/// Runs `swell data rotate-password`.
pub async fn rotate(context: &Context, args: RotatePasswordArgs) -> Result<Exit> {
    let accessory: PipelineName = parse(&args.accessory)?;
    let Some(name) = accessory.accessory() else {
        return Err(Failure::usage(format!("`{accessory}` is not an accessory"))
            .hint("write PIPELINE+NAME, such as shop+db"));
    };
    let password = args.file.as_deref().map(read_password).transpose()?;
    let client = context.client()?;
    let environment = parse(&choose::environment(context, &client, args.env).await?)?;
    let database = Database { context, client: &client, accessory, name, environment };

    let request = CreatePasswordChange {
        pipeline: database.accessory.owner(),
        name: database.name.clone(),
        environment: database.environment.clone(),
        password,
        why: args.why,
    };
    let stored = client.send(api::create_password_change(&request)).await?;
    let change = &stored.view;
    let secret: SecretId = parse(&change.secret)?;
    context.output.progress(format!("the new password is version {} of {secret}", change.version));
    for containing in &change.containing {
        context.output.progress(format!("{containing} has a version with the new password"));
    }

    let repeat = |failure: Failure| {
        failure.hint("no password is lost; run this command again to complete the change")
    };
    wait_for_warm_release(context, Millis(change.wait_ms)).await.map_err(repeat)?;
    database.set_password(&secret, change).await.map_err(repeat)?;
    let CreatePasswordChange { pipeline, name, environment, why, .. } = request;
    let version = change.version;
    let done =
        ConfirmPasswordChange { pipeline, name, environment, secret: secret.name, version, why };
    let confirmed = client.send(api::confirm_password_change(&done)).await;
    let application = confirmed.map_err(|error| repeat(error.into()))?;

    let exit = restart::follow_new_password(context, &client, application, None).await?;
    context.output.result(&stored.value, || {
        let Database { accessory, environment, .. } = &database;
        format!("{accessory} in {environment} has version {version} of {}\n", change.secret)
    })?;
    Ok(exit)
}

async fn wait_for_warm_release(context: &Context, wait: Millis) -> Result<()> {
    if wait == Millis(0) {
        return Ok(());
    }
    context.output.progress(format!("waiting {wait} for the warm release to stop"));
    tokio::select! {
        () = tokio::time::sleep(wait.as_duration()) => Ok(()),
        () = context.interrupt.pressed() => {
            Err(Failure::new(Exit::Failed, "interrupted", "the new password is only stored"))
        }
    }
}

fn read_password(file: &Path) -> Result<String> {
    let bytes = read_value(Some(file).filter(|file| *file != Path::new("-")))?;
    String::from_utf8(bytes).map_err(|_| Failure::usage("the password is not text"))
}

impl Database<'_> {
    /// Sets the stored password in the database. Other versions are revealed only if neither the
    /// accessory's password nor the new one opens it.
    async fn set_password(&self, secret: &SecretId, change: &PasswordChangeView) -> Result<()> {
        let new = self.reveal_line(secret, change.version).await?;
        let mut input = [new.clone(), new].concat();
        if self.run_script(change.port, input.clone()).await?.is_ok() {
            return Ok(());
        }

        for version in &change.other_versions {
            input.extend(self.reveal_line(secret, *version).await?);
        }
        self.run_script(change.port, input).await?.map_err(|output| {
            let detail = format!("failed to set the password in {}: {output}", self.accessory);
            Failure::new(Exit::Failed, "password_not_set", detail)
        })
    }

    async fn reveal_line(&self, secret: &SecretId, version: u32) -> Result<Vec<u8>> {
        let request = RevealSecret {
            pipeline: secret.pipeline.clone(),
            environment: None,
            version: Some(version),
            why: Some(format!("to change the password of {}", self.accessory)),
        };
        let answer = self.client.send(api::reveal_secret(secret.name.as_str(), &request)).await?;
        let mut line = STANDARD.decode(answer.view.value_base64).map_err(std::io::Error::other)?;
        line.push(b'\n');
        Ok(line)
    }

    /// Runs [`SCRIPT`] beside the database. The inner error has the output of a run that failed.
    async fn run_script(&self, port: u16, input: Vec<u8>) -> Result<Result<(), String>> {
        let Self { context, client, .. } = *self;
        let command =
            ["sh", "-c", SCRIPT, "rotate-password", self.name.as_str(), &port.to_string()];
        let request = CreateTask {
            pipeline: self.accessory.clone(),
            environment: Some(self.environment.clone()),
            command: command.map(str::to_owned).into(),
            task: None,
            service: None,
            target: None,
            timeout: Some(SCRIPT_TIMEOUT),
            input: true,
            terminal: None,
        };
        let id = client.send(api::create_task(&request)).await?.view.id;

        let mut output = Vec::new();
        let keep = |bytes: &[u8]| {
            output.extend(bytes.iter().take(OUTPUT_BYTES_MAX - output.len()));
            Ok(())
        };
        let feed = async {
            let end = send_chunk(context, client, &id, 0, input).await;
            send_chunk(context, client, &id, end, Vec::new()).await;
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            followed = follow_output(context, client, &id, keep) => followed.map(drop)?,
            never = feed => match never {},
            () = context.interrupt.pressed() => return Err(self.cancel(&id).await),
        }

        let task = client.send(api::get_task(&id)).await?.view;
        if task.state == TaskState::Succeeded {
            return Ok(Ok(()));
        }
        let output = String::from_utf8_lossy(&output);
        let last = human::printable(output.lines().last().unwrap_or_default());
        Ok(Err(format!("{id}: {}: {last}", task.summary)))
    }

    async fn cancel(&self, id: &str) -> Failure {
        let why = Why { why: Some("interrupted".to_owned()) };
        self.client.send(api::cancel_task(id, &why)).await.ok();
        Failure::new(Exit::Failed, "interrupted", "the database may already have the new password")
    }
}

//! `swell secret`: secrets for builds, services and logins. A value is never passed as an argument,
//! because other users and the shell's history could see it.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, IsTerminal as _, Read},
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::{
    LIST_MAX, accessory, first_items,
    secret_name::{self, SecretArgs},
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result, file_error},
    follow::{FollowArgs, FollowedResource, follow},
    human,
    input::{parse, parse_all, parse_optional},
    output::table,
};
use swell_api::{
    access::secret::{
        RemoveSecret, RevealSecret, RevokeSecretVersion, SecretFilter, SecretOwner, SecretScope,
        SecretView, SetSecret,
    },
    rollout::{RotationView, requests::CreateRotation},
};
use swell_client::{Answer, Client, api};
use swell_records::secret::Scope;
use swell_values::{
    ids::PipelineName,
    secret::{SecretId, VALUE_BYTES_MAX},
};

/// Subcommands of `swell secret`
#[derive(Debug, clap::Subcommand)]
pub enum SecretCommand {
    /// Sets a secret's value from standard input or a file, and what may use it
    Set {
        /// Name of the secret, or PIPELINE/NAME
        name: String,
        #[command(flatten)]
        value: ValueArgs,
        #[command(flatten)]
        scope: ScopeArgs,
    },
    /// Lists secrets, without their values
    Ls {
        /// List only the secrets that belong to this pipeline, or are shared with it
        #[arg(long, value_name = "NAME")]
        pipeline: Option<String>,
        /// Number of secrets to list
        #[arg(long, short = 'n', default_value_t = LIST_MAX, value_name = "N")]
        limit: usize,
    },
    /// Prints a secret's value, and records who requested it
    Reveal {
        #[command(flatten)]
        secret: SecretArgs,
        /// Number of the version [default: the current one]
        #[arg(value_name = "VERSION")]
        number: Option<u32>,
        /// Print the current value for this environment
        #[arg(long, short = 'e', value_name = "NAME", conflicts_with = "number")]
        env: Option<String>,
        /// Reason, recorded in the event log
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
    },
    /// Lists the versions of a secret and the releases that run with them
    History {
        #[command(flatten)]
        secret: SecretArgs,
    },
    /// Sets a new value and rolls it out, as a new release wherever an older one runs
    Rotate {
        #[command(flatten)]
        secret: SecretArgs,
        #[command(flatten)]
        value: ValueArgs,
        /// Go ahead even if that discards a database file that is outside the service's data
        #[arg(long)]
        allow_data_loss: bool,
        #[command(flatten)]
        follow: FollowArgs,
    },
    /// Destroys an old version, so that not even a rollback can bring it back
    Revoke {
        #[command(flatten)]
        secret: SecretArgs,
        /// Number of the version
        #[arg(value_name = "VERSION")]
        number: u32,
        /// Reason, recorded in the event log
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
    },
    /// Destroys all versions of a secret
    Rm {
        #[command(flatten)]
        secret: SecretArgs,
        /// Remove only the value of this environment
        #[arg(long, short = 'e', value_name = "NAME")]
        env: Option<String>,
        /// Remove the secret even if running releases use it
        #[arg(long)]
        force: bool,
        /// Confirm that the values will be lost permanently
        #[arg(long, short = 'y')]
        yes: bool,
    },
}

/// The source of a secret's value.
#[derive(Debug, clap::Args)]
pub struct ValueArgs {
    /// Environment whose services get this value instead of the general one
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// File with the value; if it has only one line, the line ending is removed [default: standard
    /// input]
    #[arg(long, value_name = "FILE", group = "source")]
    pub file: Option<PathBuf>,
    /// Refer to the current version of a field in Vault, such as secret/data/shop#password
    #[arg(long, value_name = "PATH#FIELD", group = "source")]
    pub vault: Option<String>,
    /// Keep the current value
    #[arg(long, group = "source")]
    pub keep_value: bool,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}

/// The allowed uses of a value.
#[derive(Debug, clap::Args)]
pub struct ScopeArgs {
    /// Pipeline that the secret belongs to; with --shared, repeat it for each pipeline that may use
    /// the secret; replaces all previously allowed uses
    #[arg(long = "pipeline", value_name = "NAME")]
    pub pipelines: Vec<String>,
    /// Set the secret of this name that belongs to no pipeline; for administrators
    #[arg(long)]
    pub shared: bool,
    /// Allow the builds of these pipelines to use the secret
    #[arg(long)]
    pub builds: bool,
    /// Allow the services of these pipelines to use the secret; --env implies this
    #[arg(long)]
    pub services: bool,
    /// Allow these pipelines to verify webhooks with the secret
    #[arg(long)]
    pub webhooks: bool,
    /// Allow these pipelines to log in to this host with the secret; repeat it for each host
    #[arg(long = "host", value_name = "HOST[:PORT]")]
    pub hosts: Vec<String>,
    /// Allow only builds and services from this branch, such as main, release/* or
    /// refs/tags/v*; can be repeated [default: any]
    #[arg(long = "branch", value_name = "PATTERN")]
    pub branches: Vec<String>,
}

/// Runs `swell secret`.
pub async fn run(context: &Context, command: SecretCommand) -> Result<Exit> {
    let client = context.client()?;
    let output = &context.output;
    match command {
        SecretCommand::Set { name, value, scope } => {
            let pipelines: Vec<PipelineName> = parse_all(&scope.pipelines)?;
            let id = secret_name::to_set(&client, &name, &pipelines, scope.shared).await?;
            let scope = requested_scope(&id, &value, scope)?;
            warn_of_shared(context, &client, &id).await?;
            let answer = set(&client, &id, &value, scope).await?;
            show(context, &answer, |secret| overview(context, std::slice::from_ref(secret)))?;
        }
        SecretCommand::Ls { pipeline, limit } => {
            let filter = SecretFilter { pipeline: parse_optional(pipeline)?, ..Default::default() };
            let (secrets, items) = Answer::unzip(
                first_items(context, &client, api::list_secrets(&filter), limit).await?,
            );
            output.result(&json!({ "items": items }), || overview(context, &secrets))?;
        }
        SecretCommand::Reveal { secret, number, env, why } => {
            let id = secret.resolve(&client).await?;
            let request = RevealSecret {
                pipeline: id.pipeline,
                version: number,
                environment: parse_optional(env)?,
                why,
            };
            let answer = client.send(api::reveal_secret(id.name.as_str(), &request)).await?;
            let bytes = STANDARD.decode(&answer.view.value_base64).map_err(io::Error::other)?;
            output.bytes(&answer.value, &bytes)?;
        }
        SecretCommand::History { secret } => {
            let id = secret.resolve(&client).await?;
            show(context, &get(&client, &id).await?, |secret| history(context, secret))?;
            output.progress(format!("`swell audit --subject secret/{id}` lists who read it"));
        }
        SecretCommand::Rotate { secret, value, allow_data_loss, follow } => {
            let id = secret.resolve(&client).await?;
            return rotate(context, &client, &id, &value, allow_data_loss, &follow).await;
        }
        SecretCommand::Revoke { secret, number, why } => {
            let id = secret.resolve(&client).await?;
            let answer = client
                .send(api::revoke_secret_version(
                    id.name.as_str(),
                    &RevokeSecretVersion { pipeline: id.pipeline, version: number, why },
                ))
                .await?;
            show(context, &answer, |secret| history(context, secret))?;
        }
        SecretCommand::Rm { secret, env, force, yes } => {
            let id = secret.resolve(&client).await?;
            let what = env
                .as_ref()
                .map_or_else(|| format!("secret {id}"), |env| format!("secret {id} in {env}"));
            if !yes {
                return Err(Failure::usage(format!("this destroys every version of {what}"))
                    .hint("confirm it with --yes"));
            }
            let query = RemoveSecret {
                pipeline: id.pipeline.clone(),
                environment: parse_optional(env)?,
                force: Some(force),
            };
            client.send(api::remove_secret(id.name.as_str(), &query)).await?;
            output.result(
                &json!({ "name": id.name, "pipeline": id.pipeline, "removed": true }),
                || format!("removed {what}\n"),
            )?;
        }
    }
    Ok(Exit::Done)
}

/// The uses that the flags allow. `None` leaves the secret's uses unchanged.
fn requested_scope(
    id: &SecretId,
    value: &ValueArgs,
    args: ScopeArgs,
) -> Result<Option<SecretScope>> {
    let ScopeArgs { pipelines, builds, services, webhooks, hosts, branches, .. } = args;
    let has_use = builds || services || webhooks || !hosts.is_empty();
    if pipelines.is_empty() && branches.is_empty() && !has_use {
        return Ok(None);
    }

    if !has_use && value.env.is_none() {
        let failure = Failure::usage("the options do not say what the secret may be used for");
        return Err(failure.hint("add --builds, --services, --webhooks or --host"));
    }
    let pipelines: Vec<PipelineName> = match &id.pipeline {
        Some(owner) => vec![owner.clone()],
        None => parse_all(&pipelines)?,
    };
    if pipelines.is_empty() {
        return Err(
            Failure::usage("the options do not say who may use the secret").hint("add --pipeline")
        );
    }

    let services = services || value.env.is_some();
    Ok(Some(SecretScope { pipelines, branches, builds, services, webhooks, hosts }))
}

/// Warns before a pipeline gets its own secret beside a shared one, which may be the one meant.
async fn warn_of_shared(context: &Context, client: &Client, id: &SecretId) -> Result<()> {
    if let Some(pipeline) = &id.pipeline
        && let [shared] = secret_name::namesakes(client, id).await?.as_slice()
        && shared.pipeline.is_none()
    {
        context.output.warn(format!(
            "{pipeline} also has the shared secret {shared}; add --shared to change that one"
        ));
    }
    Ok(())
}

async fn get(client: &Client, id: &SecretId) -> Result<Answer<SecretView>> {
    let owner = SecretOwner { pipeline: id.pipeline.clone() };
    Ok(client.send(api::get_secret(id.name.as_str(), &owner)).await?)
}

async fn set(
    client: &Client,
    id: &SecretId,
    args: &ValueArgs,
    scope: Option<SecretScope>,
) -> Result<Answer<SecretView>> {
    let is_given = !args.keep_value && args.vault.is_none();
    let value =
        if is_given { Some(STANDARD.encode(read_value(args.file.as_deref())?)) } else { None };
    let request = SetSecret {
        name: id.name.clone(),
        pipeline: id.pipeline.clone(),
        environment: parse_optional(args.env.as_ref())?,
        value: None,
        value_base64: value,
        vault: args.vault.clone(),
        scope,
        why: args.why.clone(),
    };
    Ok(client.send(api::set_secret(&request)).await?)
}

pub(super) fn read_value(file: Option<&Path>) -> Result<Vec<u8>> {
    let hint = "pipe it in, or give --file, --vault or --keep-value";
    let failed =
        |error: io::Error| file_error("read", file.unwrap_or(Path::new("standard input")), &error);
    let source: Box<dyn Read> = match file {
        Some(file) => Box::new(File::open(file).map_err(failed)?),
        None if io::stdin().is_terminal() => {
            return Err(Failure::usage(
                "a secret cannot be typed here, because the terminal would show it",
            )
            .hint(hint));
        }
        None => Box::new(io::stdin()),
    };

    let mut bytes = Vec::new();
    // Read more than the limit, so that the server refuses an oversized value and nothing is
    // silently truncated.
    source.take(2 * VALUE_BYTES_MAX as u64).read_to_end(&mut bytes).map_err(failed)?;

    let value = without_line_ending(&bytes);
    if value.is_empty() && file.is_none() {
        return Err(
            Failure::usage("standard input is empty, so the secret would have no value").hint(hint)
        );
    }
    Ok(value.to_vec())
}

/// Removes the line ending that `echo` and editors add to a single line. A multi-line value, such
/// as a key, keeps its line endings.
fn without_line_ending(bytes: &[u8]) -> &[u8] {
    let mut lines = std::str::from_utf8(bytes).unwrap_or_default().lines();
    match (lines.next(), lines.next()) {
        (Some(only), None) => only.as_bytes(),
        _ => bytes,
    }
}

/// Rolls the new value out to one deployment at a time. Stops at the first failure, because the
/// value may be wrong.
async fn rotate(
    context: &Context,
    client: &Client,
    id: &SecretId,
    args: &ValueArgs,
    allow_data_loss: bool,
    following: &FollowArgs,
) -> Result<Exit> {
    // A mistyped name or a forgotten environment must not create a new value that nothing uses.
    let mut answer = get(client, id).await?;
    check_rotation(&answer.view, args, following)?;
    if !args.keep_value {
        answer = set(client, id, args, None).await?;
    }

    let why = args.why.clone().unwrap_or_else(|| format!("new version of secret {id}"));
    let mut remaining = to_rotate(&answer.view, args, false);
    let mut rollouts = Vec::<Value>::new();
    let mut text = String::new();
    let ended: Result<Exit> = async {
        let mut outcome = Exit::Done;
        while let Some((pipeline, environment)) = next_to_rotate(&answer.view, &remaining) {
            let request = CreateRotation {
                pipeline: parse(pipeline)?,
                environment: parse(environment)?,
                secret: id.name.clone(),
                why: Some(why.clone()),
                allow_data_loss,
            };
            let mut rotation = client.send(api::create_rotation(&request)).await?;
            remaining.remove(&(pipeline, environment));
            if let Some(event) = awaited_event(&rotation.view) {
                text += &format!("{pipeline} in {environment} gets the new version when {event}\n");
                // The old version is still in use, so a script must not go on to revoke it.
                outcome = if following.detach { Exit::Done } else { Exit::TimedOut };
                continue;
            }

            let Some(view) = rotation.view.rollout else { continue };
            let mut rollout = Answer {
                view: FollowedResource::from(view),
                value: rotation.value["rollout"].take(),
            };
            let mut exit = Exit::Done;
            if !following.detach {
                let followed = follow(context, client, rollout, following.timeout, false).await?;
                rollout = Answer { view: followed.resource, value: followed.value };
                exit = followed.exit;
            } else if !remaining.is_empty() {
                // `--detach` can start only one rollout, but another deployment has begun to use
                // the secret since the first check.
                exit = Exit::Failed;
            }
            text += &(rollout.view.sentence() + "\n");
            rollouts.push(rollout.value);
            if exit != Exit::Done {
                context
                    .output
                    .progress("the next build gets the new value; if it is wrong, set another");
                return Ok(exit);
            }
        }
        Ok(outcome)
    }
    .await;

    if !remaining.is_empty() {
        warn_of_remaining(context, id, &remaining);
    }

    let remaining: Value = remaining
        .iter()
        .map(|(pipeline, environment)| json!({ "pipeline": pipeline, "environment": environment }))
        .collect();
    let exit = ended.map_err(|failure| failure.with_field("remaining", remaining.clone()))?;
    text.extend(pending_accessories(&answer.view).into_iter().map(|line| line + "\n"));
    let text = if text.is_empty() {
        format!("no release runs with an older version of {id}\n")
    } else {
        text
    };
    context.output.result(
        &json!({ "secret": answer.value, "rollouts": rollouts, "remaining": remaining }),
        || text,
    )?;
    Ok(exit)
}

/// The first remaining deployment in the server's order, which has staging before production.
fn next_to_rotate<'a>(
    secret: &'a SecretView,
    remaining: &BTreeSet<(&'a str, &'a str)>,
) -> Option<(&'a str, &'a str)> {
    let usages = secret.usages.iter().flatten();
    usages
        .map(|usage| (usage.pipeline.as_str(), usage.environment.as_str()))
        .find(|deployment| remaining.contains(deployment))
}

fn warn_of_remaining(context: &Context, id: &SecretId, remaining: &BTreeSet<(&str, &str)>) {
    // Suggest the command with `--env`. Without it, the command would also roll out
    // environment-specific values.
    let command = |&(_, environment): &(&str, &str)| {
        format!("`swell secret rotate {id} --env {environment} --keep-value`")
    };
    let commands =
        Vec::from_iter(remaining.iter().map(command).collect::<BTreeSet<_>>()).join(", ");
    context
        .output
        .warn(format!("still to be rolled out: {}; go on with {commands}", listed(remaining)));
}

/// Refuses a rotation that cannot be carried out, before anything is changed.
fn check_rotation(before: &SecretView, args: &ValueArgs, following: &FollowArgs) -> Result<()> {
    if !args.keep_value
        && args.env.is_none()
        && before.entries.iter().all(|entry| entry.environment.is_some())
    {
        return Err(Failure::usage(format!(
            "secret {} has no general value, only values for single environments",
            before.id()
        ))
        .hint("name one with --env"));
    }

    let expected = to_rotate(before, args, !args.keep_value);
    if following.detach && expected.len() > 1 {
        let detail = format!(
            "--detach can start only one rollout, but the secret is used by: {}",
            listed(&expected)
        );
        return Err(Failure::usage(detail).hint("leave out --detach; nothing was changed"));
    }
    Ok(())
}

/// What must happen before a rotation can start. None if nothing is in its way.
fn awaited_event(rotation: &RotationView) -> Option<&'static str> {
    let Some(rollout) = &rotation.rollout else {
        return rotation.queued.then_some("its open rollouts have ended and it is not detached");
    };
    let is_frozen = matches!(rollout.wait_code.as_deref(), Some("frozen" | "freeze-window"));
    is_frozen.then_some("the freeze ends")
}

/// The pipelines and environments that a rotation rolls out to. If the new value is not set yet,
/// the deployments that use the current version are included, because they are about to be
/// outdated.
fn to_rotate<'a>(
    secret: &'a SecretView,
    args: &ValueArgs,
    is_yet_to_be_set: bool,
) -> BTreeSet<(&'a str, &'a str)> {
    let has_own = |environment: &str| {
        secret.entries.iter().any(|entry| entry.environment.as_deref() == Some(environment))
    };
    let is_meant = |environment: &str| {
        args.env
            .as_deref()
            .map_or(args.keep_value || !has_own(environment), |env| env == environment)
    };
    let usages = secret
        .usages
        .iter()
        .flatten()
        .filter(|usage| !is_accessory(&usage.pipeline))
        .filter(|usage| (usage.outdated || is_yet_to_be_set) && is_meant(&usage.environment));
    usages.map(|usage| (usage.pipeline.as_str(), usage.environment.as_str())).collect()
}

/// Formats deployments as `billing in production, shop in staging`.
fn listed(deployments: &BTreeSet<(&str, &str)>) -> String {
    deployments
        .iter()
        .map(|(pipeline, environment)| format!("{pipeline} in {environment}"))
        .collect::<Vec<_>>()
        .join(", ")
}

/// The pipelines and environments that run with an older version.
fn outdated(secret: &SecretView) -> BTreeSet<(&str, &str)> {
    let usages = secret.usages.iter().flatten().filter(|usage| usage.outdated);
    usages.map(|usage| (usage.pipeline.as_str(), usage.environment.as_str())).collect()
}

fn is_accessory(pipeline: &str) -> bool {
    accessory::owner(pipeline) != pipeline
}

/// A line for each accessory that runs with an older version, and for each application that waits
/// for its accessory. No rotation restarts an accessory.
fn pending_accessories(secret: &SecretView) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, environment) in outdated(secret).into_iter().filter(|(name, _)| is_accessory(name)) {
        let apply = format!("swell accessory apply {name} --env {environment}");
        lines.push(format!(
            "{name} keeps an older version until you run `{apply}`; first set the password inside \
             the database, and in every secret with its URL; for PostgreSQL, `swell data \
             rotate-password {name} --env {environment}` does all of that"
        ));
    }

    let held = secret.usages.iter().flatten().filter(|usage| usage.held);
    for (name, environment) in BTreeSet::from_iter(held.map(|it| (&it.pipeline, &it.environment))) {
        lines.push(format!(
            "{name} in {environment} keeps the password that its accessory runs with, and restarts \
             by itself when that changes"
        ));
    }
    lines
}

fn how_to_roll_out(secret: &SecretView) -> String {
    format!(
        "releases still run with an older version; `swell secret rotate {} --keep-value` rolls the current one out",
        secret.id()
    )
}

fn show(
    context: &Context,
    answer: &Answer<SecretView>,
    text: impl FnOnce(&SecretView) -> String,
) -> Result<()> {
    let secret = &answer.view;
    context.output.result(&answer.value, || text(secret))?;
    if outdated(secret).iter().any(|(pipeline, _)| !is_accessory(pipeline)) {
        context.output.progress(how_to_roll_out(secret));
    }
    for line in pending_accessories(secret) {
        context.output.progress(line);
    }
    Ok(())
}

fn overview(context: &Context, secrets: &[SecretView]) -> String {
    let entries =
        secrets.iter().flat_map(|secret| secret.entries.iter().map(move |entry| (secret, entry)));
    let rows = entries.filter_map(|(secret, entry)| {
        let current = entry.versions.first()?;
        let environment = entry.environment.clone().unwrap_or_else(|| "-".to_owned());
        let age = human::ago(current.created_at, context.now_ms());
        Some([
            secret.id(),
            environment,
            current.number.to_string(),
            age,
            Scope::from(entry.scope.clone()).to_string(),
        ])
    });

    table(
        ["NAME", "ENVIRONMENT", "VERSION", "SET", "FOR"],
        rows,
        "no secrets; `swell secret set` makes one",
    )
}

fn history(context: &Context, secret: &SecretView) -> String {
    let mut rows = Vec::new();
    for entry in &secret.entries {
        for (place, version) in entry.versions.iter().enumerate() {
            let state = match (place, version.revoked_at) {
                (0, _) => "current",
                (_, None) => "former",
                (_, Some(_)) => "revoked",
            };
            let usages = secret
                .usages
                .iter()
                .flatten()
                .filter(|usage| usage.version == Some(version.number));
            rows.push([
                version.number.to_string(),
                entry.environment.clone().unwrap_or_else(|| "-".to_owned()),
                state.to_owned(),
                human::date_time(version.created_at, &context.zone),
                version.by.clone(),
                version.vault.clone().unwrap_or_else(|| "cluster".to_owned()),
                usages
                    .map(|usage| format!("{} in {}", usage.release, usage.environment))
                    .collect::<Vec<_>>()
                    .join(", "),
            ]);
        }
    }

    table(
        ["VERSION", "ENVIRONMENT", "STATE", "SET", "BY", "KEPT IN", "PINNED BY"],
        rows,
        "no versions",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_of_text_loses_its_ending() {
        assert!(
            [&b"a "[..], b"a \n", b"a \r\n"].iter().all(|line| without_line_ending(line) == b"a ")
        );
        assert!(
            [&b"a\nb\n"[..], b"a\n\n", b"\xff\n", b""]
                .iter()
                .all(|other| without_line_ending(other) == *other)
        );
    }
}

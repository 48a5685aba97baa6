//! The shared steps of every edit, rename, removal, undeploy and drain.
//!
//! The command makes a dry run and prints the effects on dependent resources. It asks for
//! confirmation if something would stop or be lost. It then makes the change, and waits until the
//! affected instances and records are gone.

use serde_json::Value;

use super::{choose, poll};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    human,
};
use swell_api::fleet::lifecycle::{ImpactView, LeftoverKind, LeftoversView, Rename};
use swell_client::{Answer, Client, Request, api};
use swell_values::units::Millis;

/// The flags of commands that change a resource on which others may depend.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct ChangeArgs {
    /// Show what would happen, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation, even if something will be stopped or deleted
    #[arg(long, short)]
    pub yes: bool,
    /// Stop waiting after this time, with exit code 6; the work continues
    #[arg(long, default_value = "10m", value_name = "TIME")]
    pub timeout: Millis,
}

/// The arguments of every `rename` subcommand.
#[derive(Debug, clap::Args)]
pub struct RenameArgs {
    /// Current name of the resource
    name: String,
    /// New name of the resource
    new_name: String,
    #[command(flatten)]
    flags: ChangeArgs,
}

/// The arguments of every `rm` subcommand that first shows what depends on the resource.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Name of the resource to remove
    name: String,
    #[command(flatten)]
    flags: ChangeArgs,
}

/// Kind of resource that is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Environment,
    Pipeline,
    Repository,
    Target,
}

impl Kind {
    /// The name of the kind in sentences.
    fn noun(self) -> &'static str {
        match self {
            Kind::Environment => "environment",
            Kind::Pipeline => "pipeline",
            Kind::Repository => "repository",
            Kind::Target => "target",
        }
    }

    /// The kind under which the API reports leftovers. An environment has none.
    fn leftovers(self) -> Option<LeftoverKind> {
        match self {
            Kind::Environment => None,
            Kind::Pipeline => Some(LeftoverKind::Pipeline),
            Kind::Repository => Some(LeftoverKind::Repository),
            Kind::Target => Some(LeftoverKind::Target),
        }
    }
}

/// Runs the `rename` subcommand for a resource of this kind.
pub async fn rename(context: &Context, kind: Kind, args: RenameArgs) -> Result<Exit> {
    let RenameArgs { name, new_name: to, flags } = args;
    let body = Rename { to: to.clone() };
    let request = match kind {
        Kind::Environment => api::rename_environment(&name, &body),
        Kind::Pipeline => api::rename_pipeline(&name, &body),
        Kind::Repository => api::rename_repository(&name, &body),
        Kind::Target => api::rename_target(&name, &body),
    };
    let next = match kind {
        Kind::Environment => {
            format!(
                "write {to} in pipeline files, and in the settings and tokens of gateways; rename its data directories on the targets"
            )
        }
        Kind::Pipeline => format!(
            "deploy it with `swell deploy {to}`; the host names of its services have the new name"
        ),
        Kind::Repository => {
            format!("give clones the address that `swell repo show {to}` prints")
        }
        Kind::Target => format!("start its agent with --name {to} and a token of that name"),
    };

    let mut change = Change::new("rename", kind, &name, request);
    change.object += &format!(" to {to}");
    change.next = Some(next);
    change.run(context, flags).await
}

/// Runs the `rm` subcommand for a resource of this kind.
pub async fn remove(
    context: &Context,
    kind: Kind,
    args: RemoveArgs,
    request_for: impl FnOnce(&str) -> Request<ImpactView>,
) -> Result<Exit> {
    let request = request_for(&args.name);
    Change::new("remove", kind, &args.name, request).run(context, args.flags).await
}

/// One change of one resource.
pub struct Change<'a> {
    kind: Kind,
    /// The verb in the imperative, such as `rename`.
    verb: &'static str,
    /// The words that follow the verb in sentences.
    object: String,
    request: Request<ImpactView>,
    /// The resource whose remaining instances and records the command waits for.
    awaited: Option<(LeftoverKind, &'a str)>,
    /// The step that the user has to take afterwards.
    next: Option<String>,
}

impl<'a> Change<'a> {
    /// A change after which the command waits until the resource has no leftovers.
    pub fn new(
        verb: &'static str,
        kind: Kind,
        name: &'a str,
        request: Request<ImpactView>,
    ) -> Self {
        let awaited = kind.leftovers().map(|kind| (kind, name));
        Self { kind, verb, object: format!("{} {name}", kind.noun()), request, awaited, next: None }
    }

    /// Changes the settings of a resource.
    pub fn edit(kind: Kind, name: &'a str, request: Request<ImpactView>) -> Self {
        Self { awaited: None, ..Self::new("edit", kind, name, request) }
    }

    /// Changes the instances that `object` names in an environment.
    pub fn of_instances(
        verb: &'static str,
        object: String,
        environment: &'a str,
        request: Request<ImpactView>,
    ) -> Self {
        Self { object, ..Self::new(verb, Kind::Environment, environment, request) }
    }

    /// Stops a pipeline in an environment.
    pub fn undeploy(pipeline: &'a str, environment: &'a str, request: Request<ImpactView>) -> Self {
        let object = format!("{pipeline} from {environment}");
        let awaited = Some((LeftoverKind::Pipeline, pipeline));
        Self { object, awaited, ..Self::new("undeploy", Kind::Environment, environment, request) }
    }

    /// Runs all steps: dry run, confirmation, the change itself, and the wait for cleanup.
    pub async fn run(self, context: &Context, flags: ChangeArgs) -> Result<Exit> {
        let client = context.client()?;
        let Self { verb, object, .. } = &self;
        let tried = client.send(self.request.clone().dry_run(true)).await;
        let Answer { view: impact, value: tried } =
            tried.map_err(|error| self.explained(error.into()))?;
        let mut lines: Vec<String> =
            impact.consequences.iter().map(|it| format!("\n  - {}", it.detail)).collect();
        if impact.more > 0 {
            lines.push(format!("\n  - and {} more", impact.more));
        }
        if flags.dry_run {
            context
                .output
                .result(&tried, || format!("would {verb} {object}{}\n", lines.concat()))?;
            return Ok(Exit::Done);
        }

        let asks = !flags.yes && impact.consequences.iter().any(|it| it.destructive);
        let announced = format!("about to {verb} {object}{}", lines.concat());
        if asks {
            // Print the effects even with --quiet, so that the user sees what they are confirming.
            context.output.error_line(announced);
        } else if !lines.is_empty() {
            context.output.progress(announced);
        }

        choose::confirm(&format!("{verb} {object}"), !asks)?;
        let mut made = client.send(self.request.clone().dry_run(false)).await?.value;
        let mut said = format!("{}ed {object}", verb.trim_end_matches('e'));
        if let Some((kind, name)) = self.awaited {
            let waited = tokio::time::timeout(
                flags.timeout.as_duration(),
                await_leftovers(context, &client, kind, name),
            )
            .await;
            let ended = waited.map_err(|_| {
                let detail =
                    format!("{said}, but its cleanup has not finished after {}", flags.timeout);
                Failure::new(Exit::TimedOut, "timed_out", detail)
                    .hint("the work continues; `swell status` shows replacements that do not start")
            })?;
            let Answer { view: left, value } =
                ended.map_err(|failure| failure.after_change(&said))?;
            if left.unreachable.count > 0 {
                let count = human::count(left.unreachable.count, "unreachable target");
                let names = left.unreachable.names.join(", ");
                said += &format!("; instances on {count} stop when the agent returns: {names}");
            }
            if let Value::Object(fields) = &mut made {
                fields.insert("leftovers".to_owned(), value);
            }
        }

        context.output.result(&made, || said + "\n")?;
        if let Some(next) = &self.next {
            context.output.progress(next);
        }
        Ok(Exit::Done)
    }

    /// If a rename was refused because the resource is in use, adds a hint on how to rename without
    /// an outage.
    fn explained(&self, failure: Failure) -> Failure {
        if self.verb != "rename" || failure.code() != "needed" || self.kind == Kind::Repository {
            return failure;
        }
        let hint = failure.hint_text().unwrap_or_default().to_owned();
        let noun = self.kind.noun();
        failure.hint(format!(
            "{hint}; the name is part of host names, and a new {noun} starts with empty accessories and `data`; to keep serving without them: create the new {noun}, deploy, move the clients (`swell domain add DOMAIN SERVICE --replace`), remove the old one"
        ))
    }
}

fn wait_line(left: &LeftoversView) -> String {
    let targets = human::count(left.stopping.count, "target");
    match &left.awaited_gateway {
        Some(gateway) => format!(
            "waiting up to a minute for gateway {gateway}, which is disconnected and may still \
             send requests to {targets}"
        ),
        None => format!("waiting for instances to stop on {targets}"),
    }
}

/// Polls until instances remain only on unreachable targets and cleanup has finished. Returns the
/// last response.
async fn await_leftovers(
    context: &Context,
    client: &Client,
    kind: LeftoverKind,
    name: &str,
) -> Result<Answer<LeftoversView>> {
    let request = api::get_leftovers(kind, name);
    let mut shown = String::new();
    loop {
        let answer = poll::answer(context, || client.send(request.clone())).await?;
        let left = &answer.view;
        if left.stopping.count == 0 && !left.cleaning_up {
            return Ok(answer);
        }
        let line = wait_line(left);
        if line != shown && left.stopping.count > 0 {
            context.output.progress(&line);
            shown = line;
        }
        tokio::time::sleep(context.pace.events_pause).await;
    }
}

//! The shared steps of every edit, rename, removal, undeploy and drain.
//!
//! The command makes a dry run and prints the effects on dependent resources. It asks for
//! confirmation if something would stop or be lost. It then makes the change, and waits until the
//! affected instances and records are gone.

use serde_json::{Value, json};

use super::{body, choose, poll};
use crate::{
    client::Client,
    context::Context,
    failure::{Exit, Failure, Result},
    human, views,
};
use swell_api::lifecycle::{ImpactView, LeftoversView};
use swell_model::units::Millis;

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

/// Kind of resource that is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Environment,
    Pipeline,
    Repository,
    Target,
}

impl Kind {
    /// The singular and plural names that API paths use.
    fn nouns(self) -> (&'static str, &'static str) {
        match self {
            Kind::Environment => ("environment", "environments"),
            Kind::Pipeline => ("pipeline", "pipelines"),
            Kind::Repository => ("repository", "repositories"),
            Kind::Target => ("target", "targets"),
        }
    }
}

/// One change of one resource.
pub struct Change<'a> {
    kind: Kind,
    name: &'a str,
    /// The verb in the imperative, such as `rename`. It is also the action's name in the API.
    verb: &'static str,
    /// The words that follow the verb in sentences.
    object: String,
    /// The request body. `None` for a removal.
    body: Option<Value>,
    /// The resource whose remaining instances and records the command waits for.
    awaited: Option<(Kind, &'a str)>,
    /// The step that the user has to take afterwards.
    next: Option<String>,
}

impl<'a> Change<'a> {
    fn new(verb: &'static str, kind: Kind, name: &'a str, body: Option<Value>) -> Self {
        let awaited = (kind != Kind::Environment).then_some((kind, name));
        Self {
            kind,
            name,
            verb,
            object: format!("{} {name}", kind.nouns().0),
            body,
            awaited,
            next: None,
        }
    }

    /// Changes the settings that `settings` contains.
    pub fn edit(kind: Kind, name: &'a str, settings: Value) -> Self {
        Self { awaited: None, ..Self::new("edit", kind, name, Some(settings)) }
    }

    /// Gives a resource the name `to`.
    pub fn rename(kind: Kind, name: &'a str, to: &str) -> Self {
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
        let change = Self::new("rename", kind, name, Some(json!({ "to": to })));
        Self { object: format!("{} to {to}", change.object), next: Some(next), ..change }
    }

    /// Removes a resource permanently.
    pub fn remove(kind: Kind, name: &'a str) -> Self {
        Self::new("remove", kind, name, None)
    }

    /// Stops everything on a target.
    pub fn drain(target: &'a str, why: Option<String>, allow_outage: bool) -> Self {
        let request =
            body([("why", why.map(Into::into)), ("allow_outage", Some(allow_outage.into()))]);
        Self::new("drain", Kind::Target, target, Some(request))
    }

    /// Changes the labels of a target.
    pub fn relabel(target: &'a str, request: Value) -> Self {
        Self::new("relabel", Kind::Target, target, Some(request))
    }

    /// Changes the instances that `object` names in an environment.
    pub fn of_instances(
        verb: &'static str,
        object: String,
        environment: &'a str,
        request: Value,
    ) -> Self {
        Self { object, ..Self::new(verb, Kind::Environment, environment, Some(request)) }
    }

    /// Stops a pipeline in an environment.
    pub fn undeploy(pipeline: &'a str, environment: &'a str, why: Option<String>) -> Self {
        let request = body([("pipeline", Some(pipeline.into())), ("why", why.map(Into::into))]);
        let object = format!("{pipeline} from {environment}");
        let awaited = Some((Kind::Pipeline, pipeline));
        Self {
            object,
            awaited,
            ..Self::new("undeploy", Kind::Environment, environment, Some(request))
        }
    }

    /// Runs all steps: dry run, confirmation, the change itself, and the wait for cleanup.
    pub async fn run(self, context: &Context, flags: ChangeArgs) -> Result<Exit> {
        let client = context.client()?;
        let Self { verb, object, .. } = &self;
        let tried = self.send(&client, true).await.map_err(|failure| self.explained(failure))?;
        let impact: ImpactView = views::read(&tried)?;
        let mut lines: Vec<String> =
            impact.consequences.iter().map(|it| format!("\n  - {}", it.detail)).collect();
        lines.extend((impact.more > 0).then(|| format!("\n  - and {} more", impact.more)));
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
        let mut made = self.send(&client, false).await?;
        let mut said = format!("{}ed {object}", verb.trim_end_matches('e'));
        if let Some((kind, name)) = self.awaited {
            let waited = tokio::time::timeout(
                flags.timeout.as_duration(),
                await_leftovers(context, &client, kind, name),
            )
            .await;
            let ended = waited.map_err(|_| {
                let detail = format!("{said}, but something is still left after {}", flags.timeout);
                Failure::new(Exit::TimedOut, "timed_out", detail)
                    .hint("the work continues; `swell status` shows replacements that do not start")
            })?;
            let (left, value) = ended.map_err(|failure| failure.after_change(&said))?;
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
        self.next.iter().for_each(|next| context.output.progress(next));
        Ok(Exit::Done)
    }

    async fn send(&self, client: &Client, is_dry_run: bool) -> Result<Value> {
        let mut path = vec!["v1", self.kind.nouns().1, self.name];
        path.extend(self.body.is_some().then_some(self.verb));
        client.change(&path, &[("dry_run", is_dry_run.to_string())], self.body.as_ref()).await
    }

    /// If a rename was refused because the resource is in use, adds a hint on how to rename without
    /// an outage.
    fn explained(&self, failure: Failure) -> Failure {
        if self.verb != "rename" || failure.code() != "needed" || self.kind == Kind::Repository {
            return failure;
        }
        let hint = failure.hint_text().unwrap_or_default().to_owned();
        let noun = self.kind.nouns().0;
        failure.hint(format!(
            "{hint}; the name is part of host names, so to keep serving: create the new {noun}, deploy, move the clients, remove the old one"
        ))
    }
}

/// Polls until instances remain only on unreachable targets and cleanup has finished. Returns the
/// last response.
async fn await_leftovers(
    context: &Context,
    client: &Client,
    kind: Kind,
    name: &str,
) -> Result<(LeftoversView, Value)> {
    let path = ["v1", "leftovers", kind.nouns().0, name];
    let mut stopping = 0;
    loop {
        let value = poll::answer(context, || client.get(&path, &[])).await?;
        let left: LeftoversView = views::read(&value)?;
        if left.stopping.count == 0 && !left.cleaning_up {
            return Ok((left, value));
        }
        if std::mem::replace(&mut stopping, left.stopping.count) != stopping {
            context.output.progress(format!(
                "waiting for instances to stop on {}",
                human::count(stopping, "target")
            ));
        }
        tokio::time::sleep(context.pace.events_pause).await;
    }
}

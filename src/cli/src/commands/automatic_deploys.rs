//! Follows the rollouts that an upload starts automatically, and reports those that were refused.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::skipped_deploys;
use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::{FollowArgs, FollowedResource, ResourceKind, exit_of, follow},
    human,
};
use swell_api::{
    build::BuildView,
    event::EventView,
    progress::resource::{refusal_line, undeployed_line},
    rollout::{RolloutView, requests::RolloutFilter},
};
use swell_client::{Answer, Client, api};
use swell_records::rollout::Purpose;
use swell_values::units::Millis;

/// How many of a pipeline's newest rollouts are searched for those of a release.
const SEARCHED_MAX: usize = 200;

/// What became of a release in each environment.
pub struct Report {
    /// What was built.
    heading: String,
    outcomes: String,
    /// The same text, for a command that prints the addresses later.
    outcomes_without_addresses: String,
    pub rollouts: Vec<Value>,
    pub refusals: Vec<Value>,
    pub exits: Vec<Exit>,
}

/// Follows the rollouts of the release of `build`, also to the environments that follow another.
/// Succeeds only if all of them were deployed.
pub async fn run(
    context: &Context,
    client: &Client,
    build: Answer<BuildView>,
    args: &FollowArgs,
) -> Result<Exit> {
    let Answer { view: build, mut value } = build;
    let mut report = Report::new(FollowedResource::from(build.clone()).result());
    follow_release(context, client, &build, args, &mut report).await?;
    if let Some(release) = &build.release
        && report.exits.is_empty()
    {
        context.output.progress(undeployed_line(&build.pipeline, release));
    }

    let exit = report.exit();
    let text = report.under_heading(&report.outcomes);
    value["rollouts"] = report.rollouts.into();
    value["refusals"] = report.refusals.into();
    context.output.result(&value, || text)?;
    Ok(exit)
}

/// Follows the rollouts of the release of `build`, and adds their ends and the refusals to
/// `report`.
pub async fn follow_release(
    context: &Context,
    client: &Client,
    build: &BuildView,
    args: &FollowArgs,
    report: &mut Report,
) -> Result<()> {
    let Some(release) = &build.release else { return Ok(()) };
    let followed = follow_all(context, client, build, release, args, report).await?;
    add_refusals(client, release, &followed, report).await
}

/// Follows one rollout after the other. Returns when each was created, by environment.
async fn follow_all(
    context: &Context,
    client: &Client,
    build: &BuildView,
    release: &str,
    args: &FollowArgs,
    report: &mut Report,
) -> Result<BTreeMap<String, u64>> {
    let begun = Instant::now();
    let mut followed = BTreeMap::new();
    let mut has_stopped = args.detach;
    loop {
        let mut new = newest_rollouts(client, &build.pipeline, release).await?;
        new.retain(|environment, _| !followed.contains_key(environment));
        if new.is_empty() {
            return Ok(followed);
        }
        for (environment, rollout) in &new {
            context.output.progress(format!("{} deploys {release} to {environment}", rollout.id));
        }

        for (environment, rollout) in new {
            followed.insert(environment, rollout.created_at);
            let first = ResourceKind::Rollout.fetch(client, &rollout.id).await?;
            if has_stopped {
                report.add(&first.view, first.value, exit_of(&first.view).unwrap_or(Exit::Done));
                continue;
            }
            let spent = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
            let left = args.timeout.map(|timeout| Millis(timeout.0.saturating_sub(spent)));
            let ended = follow(context, client, first, left, false).await?;
            has_stopped = ended.exit == Exit::TimedOut;
            report.add(&ended.resource, ended.value, ended.exit);
        }
    }
}

impl Report {
    /// A report that begins with the lines in `heading`.
    pub fn new(heading: String) -> Self {
        Self {
            heading,
            outcomes: String::new(),
            outcomes_without_addresses: String::new(),
            rollouts: Vec::new(),
            refusals: Vec::new(),
            exits: Vec::new(),
        }
    }

    /// The exit code of the command. A failure counts before work that only goes on.
    pub fn exit(&self) -> Exit {
        let rank = |exit: &Exit| match exit {
            Exit::Done => 2,
            Exit::AwaitsApproval | Exit::TimedOut => 1,
            _ => 0,
        };
        self.exits.iter().copied().min_by_key(rank).unwrap_or(Exit::Done)
    }

    /// The text, for a command that prints the addresses later.
    pub fn text_without_addresses(&self) -> String {
        self.under_heading(&self.outcomes_without_addresses)
    }

    /// Leaves out the heading if a rollout has failed. A build that is `ready-to-deploy` would
    /// stand between the failure's cause and its outcome, and seem to contradict both.
    fn under_heading(&self, outcomes: &str) -> String {
        let has_failed =
            matches!(self.exit(), Exit::Failed | Exit::RolledBack | Exit::RollbackFailed);
        if has_failed && !outcomes.is_empty() {
            return outcomes.to_owned();
        }
        format!("{}{outcomes}", self.heading)
    }

    fn add(&mut self, rollout: &FollowedResource, value: Value, exit: Exit) {
        self.outcomes += &rollout.result();
        self.outcomes_without_addresses += &rollout.outcome();
        self.rollouts.push(value);
        self.exits.push(exit);
    }
}

/// The newest deploy of `release` in each environment.
pub async fn newest_rollouts(
    client: &Client,
    pipeline: &str,
    release: &str,
) -> Result<BTreeMap<String, RolloutView>> {
    let filter = RolloutFilter { pipeline: pipeline.parse().ok(), ..Default::default() };
    let mut newest = BTreeMap::new();
    for Answer { view: rollout, .. } in
        client.list(api::list_rollouts(&filter), SEARCHED_MAX).await?
    {
        if rollout.release == release && rollout.purpose == Purpose::Deploy {
            newest.entry(rollout.environment.clone()).or_insert(rollout);
        }
    }
    Ok(newest)
}

/// Adds the last refusal in each environment, unless a rollout was created there afterward.
async fn add_refusals(
    client: &Client,
    release: &str,
    followed: &BTreeMap<String, u64>,
    report: &mut Report,
) -> Result<()> {
    let mut last: BTreeMap<String, EventView> = BTreeMap::new();
    for event in skipped_deploys::events(client, release).await? {
        last.insert(event.data.get("environment").cloned().unwrap_or_default(), event);
    }

    for (environment, EventView { at, why, code, .. }) in last {
        if followed.get(&environment).is_some_and(|created_at| *created_at > at) {
            continue;
        }
        let why = human::printable(&why.unwrap_or_default());
        let line = refusal_line(release, &environment, &why);
        report.outcomes += &line;
        report.outcomes_without_addresses += &line;
        report.refusals.push(json!({ "environment": environment, "code": code, "why": why }));
        report.exits.push(Exit::Conflict);
    }
    Ok(())
}

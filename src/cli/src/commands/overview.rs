//! `swell status` without an id: what runs in each environment and how healthy it is, freezes, open
//! rollouts and open builds.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{accessory, data, health, or_dash, poll};
use crate::{
    context::Context,
    failure::{Exit, Result},
    human,
    input::parse,
    output::table,
    traffic,
};
use swell_api::{
    build::BuildView,
    cluster::{
        ConditionView,
        overview::{OverviewQuery, OverviewView},
    },
    fleet::{DeploymentView, EnvironmentView},
    rollout::{RolloutView, requests::RolloutFilter},
};
use swell_client::{Answer, Client, PAGE_ITEMS, api};
use swell_records::{
    condition::ConditionKind,
    rollout::{RestartState, RolloutState},
};
use swell_values::{ids::ReleaseId, units::Millis};

/// The pipelines that an overview is about.
#[derive(Debug, Clone, Copy)]
pub enum Filter<'a> {
    All,
    Pipeline(&'a str),
    /// The pipelines whose names contain this text.
    Search(&'a str),
}

/// The overview of the first [`PAGE_ITEMS`] pipelines that match a filter.
pub struct Overview {
    /// The result for `--json`, made of the server's answers.
    pub json: Value,
    view: OverviewView,
    /// The deployments of all listed pipelines, sorted by environment and then by pipeline.
    deployments: Vec<DeploymentView>,
    /// The text for an overview without deployments.
    nothing: String,
}

/// Shows the overview once, or with `watch` after every change.
pub async fn run(
    context: &Context,
    filter: Filter<'_>,
    watch: bool,
    timeout: Option<Millis>,
) -> Result<Exit> {
    let client = context.client()?;
    let time_is_up = timeout.map(|timeout| tokio::time::Instant::now() + timeout.as_duration());
    if !watch {
        let overview = Overview::read(&client, filter).await?;
        context.output.result(&overview.json, || overview.text(context))?;
        return Ok(Exit::Done);
    }

    let up = async {
        match time_is_up {
            Some(time) => tokio::time::sleep_until(time).await,
            None => std::future::pending().await,
        }
    };
    let watched = watched(context, &client, filter);
    let exit = tokio::select! {
        failed = watched => return failed.map(|never| match never {}),
        () = up => Exit::TimedOut,
        () = context.interrupt.pressed() => Exit::Done,
    };
    if context.output.json {
        context.output.json_line("result", json!({ "exit": exit.code() }))?;
    }
    Ok(exit)
}

/// Shows the overview after every change, until a request fails permanently.
async fn watched(
    context: &Context,
    client: &Client,
    filter: Filter<'_>,
) -> Result<std::convert::Infallible> {
    let mut shown: Option<Value> = None;
    let mut shown_at = tokio::time::Instant::now();
    loop {
        // Retry only if the server has answered before. Otherwise its address may be wrong.
        let overview = match shown.is_some() {
            true => poll::answer(context, || Overview::read(client, filter)).await?,
            false => Overview::read(client, filter).await?,
        };

        // Traffic metrics change constantly. A change in metrics alone reprints the overview only
        // during a bake, and at a limited rate.
        let has_figures = overview.view.rollouts.iter().any(traffic::is_baking);
        let is_due = has_figures && shown_at.elapsed() >= context.pace.heartbeat_every;
        let state = without_figures(overview.json.clone());
        if is_due || shown.as_ref() != Some(&state) {
            match context.output.json {
                true => context.output.json_line("status", overview.json.clone())?,
                false => context.output.print(&format!(
                    "{}\n{}",
                    human::clock(context.now_ms(), &context.zone),
                    overview.text(context)
                ))?,
            }
            shown = Some(state);
            shown_at = tokio::time::Instant::now();
        }
        tokio::time::sleep(context.pace.retry_every * 2).await;
    }
}

/// Removes the fields that change with every user request or with the passing of time.
fn without_figures(mut overview: Value) -> Value {
    let figures = [
        ("deployments", "traffic"),
        ("rollouts", "traffic"),
        ("rollouts", "gate"),
        ("rollouts", "next_step"),
        ("conditions", "detail"),
    ];
    for (list, field) in figures {
        for item in
            overview[list].as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut)
        {
            item.remove(field);
        }
    }
    for deployment in overview["deployments"].as_array_mut().into_iter().flatten() {
        if let Some(Value::Object(data)) = deployment.get_mut("data") {
            // PostgreSQL's WAL advances these every few seconds.
            data.retain(|name, value| !name.ends_with("_until") || value.is_null());
        }
    }
    overview
}

/// The items of a list in an answer.
fn items(list: &mut Value) -> Vec<Value> {
    list.as_array_mut().map(std::mem::take).unwrap_or_default()
}

impl Overview {
    /// Fetches the overview. This takes one request, unless there are more open rollouts or
    /// environments than fit in the server's response.
    pub async fn read(client: &Client, filter: Filter<'_>) -> Result<Self> {
        let mut query = OverviewQuery { limit: Some(PAGE_ITEMS), ..Default::default() };
        let mut nothing =
            "nothing is deployed; run `swell deploy PIPELINE --env ENVIRONMENT`".to_owned();
        match filter {
            Filter::All => {}
            Filter::Pipeline(name) => query.pipeline = Some(parse(name)?),
            Filter::Search(text) => {
                query.search = Some(text.to_owned());
                nothing = format!("no deployed pipeline has `{text}` in its name");
            }
        }
        let Answer { mut view, value: mut answer } = client.send(api::get_overview(&query)).await?;

        let mut rollouts = items(&mut answer["rollouts"]);
        if view.rollout_count > rollouts.len() {
            for other in other_rollouts(client, &view).await? {
                rollouts.push(other.value);
                view.rollouts.push(other.view);
            }
        }
        let mut environments = items(&mut answer["environments"]);
        if environments.len() >= PAGE_ITEMS {
            (view.environments, environments) =
                Answer::unzip(client.list_all(api::list_environments()).await?);
        }
        let mut frozen = Vec::new();
        for (environment, value) in view.environments.iter().zip(environments) {
            if environment.frozen.is_some() {
                frozen.push(value);
            }
        }

        let mut both: Vec<(DeploymentView, Value)> = Vec::new();
        for (pipeline, mut raw) in view.pipelines.iter_mut().zip(items(&mut answer["pipelines"])) {
            let own = std::mem::take(&mut pipeline.deployments);
            both.extend(own.into_iter().zip(items(&mut raw["deployments"])));

            for (accessory, mut raw) in
                pipeline.accessories.iter().zip(items(&mut raw["accessories"]))
            {
                let mut deployment = raw["deployment"].take();
                deployment["accessory"] =
                    json!({ "state": raw["state"], "changes": raw["changes"] });
                both.push((accessory.deployment.clone(), deployment));
            }
        }
        both.sort_by(|(a, _), (b, _)| {
            (&a.environment, &a.pipeline).cmp(&(&b.environment, &b.pipeline))
        });
        let (deployments, raw): (Vec<_>, Vec<_>) = both.into_iter().unzip();

        let json = json!({
            "deployments": raw, "frozen": frozen, "rollouts": rollouts, "builds": answer["builds"],
            "more_builds": view.build_count > view.builds.len(), "more_pipelines": view.next.is_some(),
            "conditions": answer["conditions"],
            "more_conditions": view.condition_count > view.conditions.len(),
        });
        Ok(Self { json, view, deployments, nothing })
    }

    /// The environments of the listed deployments.
    pub fn environments(&self) -> Vec<String> {
        let mut names: Vec<_> =
            self.deployments.iter().map(|one| one.environment.clone()).collect();
        names.dedup();
        names
    }

    /// The overview as tables.
    fn text(&self, context: &Context) -> String {
        self.text_with(context, "")
    }

    /// The overview as tables, with `figures` between the services and the alerts.
    pub fn text_with(&self, context: &Context, figures: &str) -> String {
        let Self { view, deployments, .. } = self;
        let mut out = self.deployments_table(context);
        if view.pipelines.len() == 1 {
            out += &health::services(deployments);
        }
        out += figures;
        if view.next.is_some() {
            let listed = view.pipelines.len();
            let all = view.pipeline_count;
            out += &format!(
                "only the first {listed} of {all} pipelines are listed; find others with --search TEXT\n"
            );
        }

        out += &data::safety::status(context, deployments);
        out.extend(view.rollouts.iter().filter_map(|rollout| {
            Some(format!("\n{} {}\n", rollout.id, traffic::figures(rollout)?))
        }));
        out += &health::alerts(deployments);
        // A detached accessory has a condition, which says the same.
        let accessories = view.pipelines.iter().flat_map(|one| &one.accessories);
        out += &accessory::notices(accessories.filter(|one| one.deployment.detached.is_none()));
        out.extend(
            view.conditions
                .iter()
                .filter(|item| !self.says(item))
                .map(|item| condition_text(item, context.now_ms())),
        );

        if view.condition_count > view.conditions.len() {
            let listed = view.conditions.len();
            let all = view.condition_count;
            out += &format!(
                "\nonly {listed} of {all} conditions were read; find others with --search TEXT\n"
            );
        }

        for EnvironmentView { name, frozen, .. } in &view.environments {
            out.extend(frozen.iter().map(|freeze| {
                format!(
                    "\n{name} is frozen {}\n",
                    human::attribution(&freeze.by, Some(&freeze.why))
                )
            }));
        }

        if !view.builds.is_empty() {
            out += "\n";
            out += &builds_table(&view.builds, context.now_ms());
        }
        if view.build_count > view.builds.len() {
            out += &format!(
                "only {} of the open builds are listed; `swell history --limit N` lists more\n",
                view.builds.len()
            );
        }
        out
    }

    /// Whether the table of deployments, or an alert below it, already reports `item`.
    fn says(&self, item: &ConditionView) -> bool {
        let is_its = |one: &DeploymentView| {
            Some(&one.pipeline) == item.pipeline.as_ref()
                && Some(&one.environment) == item.environment.as_ref()
        };
        if !self.deployments.iter().any(is_its) {
            return false;
        }

        let Some(kind) = item.kind.known() else { return false };
        match kind {
            ConditionKind::FirstDeployFailed => true,
            // The row of an open rollout shows why it waits. For an ended rollout, the table does
            // not show the cause.
            ConditionKind::NeedsDecision => {
                self.view.rollouts.iter().any(|open| item.subject == format!("rollout/{}", open.id))
            }
            kind => kind.is_part_of_health(),
        }
    }

    fn deployments_table(&self, context: &Context) -> String {
        let now = context.now_ms();
        let rollouts = &self.view.rollouts;
        let by_id: BTreeMap<&str, &RolloutView> =
            rollouts.iter().map(|rollout| (rollout.id.as_str(), rollout)).collect();
        let row = |deployment: &DeploymentView| {
            let open = deployment.rollout.iter().chain(&deployment.next).map(|id| {
                match by_id.get(id.as_str()) {
                    Some(rollout) => open_rollout_text(rollout),
                    None => id.to_owned(),
                }
            });

            let last = deployment
                .history
                .first()
                .map(|past| format!("{} {}", past.end, human::ago(past.at, now)));
            let restart = deployment
                .restart
                .iter()
                .filter(|restart| restart.state == RestartState::Restarting);
            let open: Vec<String> =
                restart.map(|restart| restart.summary.clone()).chain(open).collect();
            let split = deployment.split.as_ref();
            let share = split.filter(|split| traffic::is_on_trial(split)).map(traffic::sentence);
            let rollouts = (!open.is_empty()).then(|| open.join("; then "));
            let in_progress = Vec::from_iter(share.into_iter().chain(rollouts));
            let warm =
                split.and_then(|split| traffic::warm(split, now)).map(|warm| format!("; {warm}"));
            let [requests, errors] = traffic::columns(deployment);
            let newest = newest_quarantined(deployment);
            let [releases, state, restarts] = health::columns(context, deployment);

            [
                deployment.environment.clone(),
                deployment.pipeline.clone(),
                releases,
                state,
                requests,
                errors,
                restarts,
                or_dash(Some(in_progress.join("; "))),
                or_dash(last) + &warm.unwrap_or_default(),
                or_dash(newest),
            ]
        };

        let header = [
            "ENVIRONMENT",
            "PIPELINE",
            "RELEASE",
            "HEALTH",
            "REQ/MIN",
            "ERRORS",
            "RESTARTS",
            "IN PROGRESS",
            "LAST ROLLOUT",
            "QUARANTINED",
        ];

        // After `swell undeploy`, a deployment remains only to record its quarantined releases.
        let is_undeployed = |one: &DeploymentView| {
            !one.quarantined.is_empty()
                && one.history.is_empty()
                && [&one.stable, &one.rollout, &one.next].iter().all(|id| id.is_none())
        };
        table(
            header,
            self.deployments.iter().filter(|one| !is_undeployed(one)).map(row),
            &self.nothing,
        )
    }
}

/// Fetches the open rollouts of the listed pipelines that did not fit in `view`.
async fn other_rollouts(client: &Client, view: &OverviewView) -> Result<Vec<Answer<RolloutView>>> {
    let filter = RolloutFilter { state: Some("open".to_owned()), ..Default::default() };
    let mut open = client.list_all(api::list_rollouts(&filter)).await?;
    open.retain(|rollout| {
        view.pipelines.iter().any(|listed| accessory::owner(&rollout.view.pipeline) == listed.name)
            && view.rollouts.iter().all(|listed| rollout.view.id != listed.id)
    });
    Ok(open)
}

fn condition_text(condition: &ConditionView, now_ms: u64) -> String {
    let mut out = format!("\n{}", human::one_line(&condition.summary, 200));
    if condition.failure
        && let Some(since) = condition.since
    {
        out += &format!(" (began {})", human::ago(since, now_ms));
    }
    if let Some(detail) = &condition.detail {
        out += &format!("\n  {}", human::one_line(detail, 200));
    }
    out + &format!("\n  hint: {}\n", human::printable(&condition.remedy))
}

fn builds_table(builds: &[BuildView], now_ms: u64) -> String {
    let row = |build: &BuildView| {
        [
            build.id.clone(),
            build.pipeline.clone(),
            human::short(&build.commit).to_owned(),
            build.state.to_string(),
            or_dash(build.waits_for.clone()),
            human::ago(build.created_at, now_ms),
        ]
    };

    table(
        ["BUILD", "PIPELINE", "COMMIT", "STATE", "WAITING FOR", "REQUESTED"],
        builds.iter().map(row),
        "",
    )
}

/// The quarantined release with the highest number, and how many others there are.
fn newest_quarantined(deployment: &DeploymentView) -> Option<String> {
    let releases = deployment.quarantined.iter().map(|kept| &kept.release);
    let newest = releases.max_by_key(|release| release.parse::<ReleaseId>().ok())?;
    Some(match deployment.quarantined.len() - 1 {
        0 => newest.clone(),
        older => format!("{newest} and {older} older"),
    })
}

/// Describes an open rollout for the column IN PROGRESS.
fn open_rollout_text(rollout: &RolloutView) -> String {
    let RolloutView { id, state, release, .. } = rollout;
    let waiting = match &rollout.waits_for {
        Some(reason) if *state == RolloutState::Blocked => format!(": {reason}"),
        Some(reason) => format!(", waiting for {reason}"),
        None => String::new(),
    };
    let direction = if *state == RolloutState::RollingBack { "from" } else { "to" };
    format!("{id} {state} {direction} {release}{waiting}")
}

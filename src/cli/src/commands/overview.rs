//! `swell status` without an id: what runs in each environment and how healthy it is, freezes, open rollouts and open builds.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{choose, health, or_dash, poll};
use crate::{
    client::Client,
    context::Context,
    failure::{Exit, Result},
    human,
    output::table,
    traffic,
    views::{self, Build, Deployment, Environment, Rollout},
};
use swell_model::{
    rollout::{RestartState, RolloutState},
    units::Millis,
};

/// How many open builds are shown.
const OPEN_MAX: usize = 50;
/// How many rollouts on trial are shown with their figures, each of which takes a request.
const TRIALS_MAX: usize = 5;

/// Shows the overview once, or with `watch` after every change.
pub async fn run(context: &Context, watch: bool, timeout: Option<Millis>) -> Result<Exit> {
    let client = context.client()?;
    let time_is_up = timeout.map(|timeout| tokio::time::Instant::now() + timeout.as_duration());
    if !watch {
        let value = overview(&client, None).await?;
        context.output.result(&value, || text(context, &value))?;
        return Ok(Exit::Done);
    }
    let up = async {
        match time_is_up {
            Some(time) => tokio::time::sleep_until(time).await,
            None => std::future::pending().await,
        }
    };
    let watched = watched(context, &client);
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

/// Shows the overview after every change, until a request fails for good.
async fn watched(context: &Context, client: &Client) -> Result<std::convert::Infallible> {
    let mut shown: Option<Value> = None;
    let mut shown_at = tokio::time::Instant::now();
    loop {
        // A server that never answered is not waited for: its address may be wrong.
        let value = match shown.is_some() {
            true => poll::answer(context, || overview(client, None)).await?,
            false => overview(client, None).await?,
        };
        // Figures change all the time. They alone repeat the overview only during a bake, and seldom.
        let has_figures = part::<Rollout>(&value, "rollouts").iter().any(traffic::is_baking);
        let is_due = has_figures && shown_at.elapsed() >= context.pace.heartbeat_every;
        let state = without_figures(value.clone());
        if is_due || shown.as_ref() != Some(&state) {
            match context.output.json {
                true => context.output.json_line("status", value.clone())?,
                false => context.output.print(&format!(
                    "{}\n{}",
                    human::clock(context.now_ms(), &context.zone),
                    text(context, &value)
                ))?,
            }
            (shown, shown_at) = (Some(state), tokio::time::Instant::now());
        }
        tokio::time::sleep(context.pace.retry_every * 2).await;
    }
}

fn without_figures(mut overview: Value) -> Value {
    for list in ["deployments", "rollouts"] {
        for item in overview[list].as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
            item.remove("traffic");
        }
    }
    overview
}

/// The overview of one pipeline or all, as one object.
pub async fn overview(client: &Client, pipeline: Option<&str>) -> Result<Value> {
    let mut open = vec![("state", "open".to_owned())];
    open.extend(pipeline.map(|name| ("pipeline", name.to_owned())));
    let mut rollouts = client.list_all(&["v1", "rollouts"], &open).await?;
    let mut builds = client.list(&["v1", "builds"], &open, OPEN_MAX + 1).await?;
    let more_builds = builds.len() > OPEN_MAX;
    builds.truncate(OPEN_MAX);
    let deployments: Vec<Value> = choose::deployments(client, pipeline).await?.into_iter().map(|(_, value)| value).collect();
    let is_on_trial = |rollout: &&mut Value| rollout["traffic"]["phase"] == "trial";
    for rollout in rollouts.iter_mut().filter(is_on_trial).take(TRIALS_MAX) {
        let id = rollout["id"].as_str().unwrap_or_default().to_owned();
        rollout["traffic"] = client.get(&["v1", "rollouts", &id], &[]).await?["traffic"].take();
    }
    let mut frozen = client.list_all(&["v1", "environments"], &[]).await?;
    frozen.retain(|environment| environment["frozen"].is_object());
    Ok(
        json!({ "deployments": deployments, "frozen": frozen, "rollouts": rollouts, "builds": builds, "more_builds": more_builds }),
    )
}

fn part<T: serde::de::DeserializeOwned>(value: &Value, name: &str) -> Vec<T> {
    value.get(name).and_then(Value::as_array).into_iter().flatten().filter_map(|item| views::read(item).ok()).collect()
}

/// The overview as tables.
pub fn text(context: &Context, value: &Value) -> String {
    let now = context.now_ms();
    let rollouts: Vec<Rollout> = part(value, "rollouts");
    let by_id: BTreeMap<&str, &Rollout> = rollouts.iter().map(|rollout| (rollout.id.as_str(), rollout)).collect();
    let row = |deployment: &Deployment| {
        let open = deployment.rollout.iter().chain(&deployment.next).map(|id| match by_id.get(id.as_str()) {
            Some(rollout) => {
                let is_blocked = rollout.state.get() == Some(RolloutState::Blocked);
                let waiting = rollout.waits_for.as_ref().map(|reason| match is_blocked {
                    true => format!(": {reason}"),
                    false => format!(", waiting for {reason}"),
                });
                let direction = if rollout.state.get() == Some(RolloutState::RollingBack) { "from" } else { "to" };
                format!("{id} {} {direction} {}{}", rollout.state, rollout.release, waiting.unwrap_or_default())
            }
            None => id.to_owned(),
        });
        let last = deployment.history.first().map(|past| format!("{} {}", past.end, human::ago(past.at, now)));
        let restart = deployment.restart.iter().filter(|restart| restart.state.get() == Some(RestartState::Restarting));
        let open: Vec<String> = restart.map(|restart| restart.summary.clone()).chain(open).collect();
        let split = deployment.split.as_ref();
        let share = split.filter(|split| split.is_on_trial()).map(|split| format!("{}; ", split.sentence()));
        let warm = split.and_then(|split| split.warm(now)).map(|warm| format!("; {warm}"));
        let [requests, errors] = traffic::columns(deployment);
        let quarantined: Vec<&str> = deployment.quarantined.iter().map(|kept| kept.release.as_str()).collect();
        let [releases, state, restarts] = health::columns(context, deployment);
        [
            deployment.environment.clone(),
            deployment.pipeline.clone(),
            releases,
            state,
            requests,
            errors,
            restarts,
            or_dash(Some(share.unwrap_or_default() + &open.join("; then "))),
            or_dash(last) + &warm.unwrap_or_default(),
            or_dash(Some(quarantined.join(" "))),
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
    let deployments: Vec<Deployment> = part(value, "deployments");
    let mut out =
        table(header, deployments.iter().map(row), "nothing is deployed; run `swell deploy PIPELINE --env ENVIRONMENT`");
    out.extend(rollouts.iter().filter_map(|rollout| Some(format!("\n{} {}\n", rollout.id, traffic::figures(rollout)?))));
    out += &health::alerts(&deployments);
    for Environment { name, frozen, .. } in part(value, "frozen") {
        out.extend(frozen.map(|freeze| format!("\n{name} is frozen {}\n", freeze.sentence())));
    }
    let builds: Vec<Build> = part(value, "builds");
    if !builds.is_empty() {
        let row = |build: Build| {
            let age = human::ago(build.created_at, now);
            [
                build.id,
                build.pipeline,
                human::short(&build.commit).to_owned(),
                build.state.to_string(),
                or_dash(build.waits_for),
                age,
            ]
        };
        out += "\n";
        out += &table(["BUILD", "PIPELINE", "COMMIT", "STATE", "WAITING FOR", "REQUESTED"], builds.into_iter().map(row), "");
    }
    if value["more_builds"] == true {
        out += &format!("only {OPEN_MAX} of the open builds are listed; `swell history --limit N` lists more\n");
    }
    out
}

//! `swell why`: explains the state of a build or rollout, or the health of a pipeline.

use serde_json::json;

use super::{accessory, choose, events, health, skipped_deploys, status};
use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::{
        FollowedResource, NewErrors, Once, ResourceKind, other_details, other_failed_targets,
        rehearsal_details, verdict,
    },
    traffic,
};
use swell_api::{
    cluster::why::WhyView, event::EventView, fleet::DeploymentView, rollout::RolloutView,
};
use swell_client::{Answer, Client, api};
use swell_records::event::{DataKey, EventKind};
use swell_values::ids::ReleaseId;

/// `swell why ID`
#[derive(Debug, clap::Args)]
pub struct WhyArgs {
    /// Build (b42), rollout (r7), release (shop@12) or pipeline
    pub id: String,
}

/// Runs `swell why`.
pub async fn run(context: &Context, args: WhyArgs) -> Result<Exit> {
    if args.id.parse::<ReleaseId>().is_ok() {
        return status::release(context, &args.id).await;
    }
    if ResourceKind::of(&args.id).is_none() {
        return of_pipeline(context, &args.id).await;
    }

    let client = context.client()?;
    let Answer { view: why, mut value } = client.send(api::get_explanation(&args.id)).await?;
    let not_deployed = skipped_deploys::text(
        &client,
        why.build.as_ref().and_then(|build| build.release.as_deref()),
    )
    .await;

    let mut details = not_deployed;
    if let Some(rollout) = &why.rollout {
        let errors = NewErrors::of(&client, rollout).await;
        details += &errors.text;
        if let Some(object) = value.as_object_mut()
            && !errors.value.is_null()
        {
            object.insert("new_errors".to_owned(), errors.value);
        }
    }
    context.output.result(&value, || text(context, why, &details))?;
    Ok(Exit::Done)
}

async fn of_pipeline(context: &Context, name: &str) -> Result<Exit> {
    let client = context.client()?;
    // Report a mistyped name as an unknown pipeline, not as a pipeline that runs nowhere.
    let pipeline = client.send(api::get_pipeline(accessory::owner(name))).await?.view;
    let not_deployed = skipped_deploys::text(&client, pipeline.newest_release.as_deref()).await;
    let (mut deployments, mut values) =
        Answer::unzip(choose::deployments(&client, Some(name)).await?);

    // An accessory has none of its own, and an older server does not know them.
    if let Ok(accessories) = client.send(api::list_accessories(name)).await {
        let raw = accessories.value["items"].as_array().into_iter().flatten();
        values.extend(raw.map(|accessory| accessory["deployment"].clone()));
        deployments.extend(accessories.view.items.into_iter().map(|one| one.deployment));
    }

    let mut explanations = Vec::new();
    for deployment in &deployments {
        let errors = NewErrors::behind_trouble(&client, deployment).await;
        let rehearsal = last_rehearsal(&client, deployment).await.unwrap_or_default();
        let explanation = health::explanation(deployment, context.now_ms());
        explanations.push(explanation + &rehearsal + &errors.text);
    }

    context.output.result(&json!({ "deployments": values }), || match deployments.as_slice() {
        [] => format!(
            "{name} is not deployed; `swell history {name}` lists its builds\n{not_deployed}"
        ),
        _ => explanations.join("\n") + &not_deployed,
    })?;
    Ok(Exit::Done)
}

/// A line about the rehearsal of the newest rollout of `deployment`. It only adds to an answer that
/// is useful without it, so errors are ignored.
async fn last_rehearsal(client: &Client, deployment: &DeploymentView) -> Option<String> {
    let last = deployment.history.first().map(|past| &past.rollout);
    let id = deployment.next.as_ref().or(deployment.rollout.as_ref()).or(last)?;
    let rollout = client.send_once(api::get_rollout(id)).await.ok()?.view;
    let summary = rollout.rehearsal?.summary;
    Some(format!("  rehearsal of {} ({id}): {summary}\n", rollout.release))
}

fn text(context: &Context, why: WhyView, details: &str) -> String {
    let mut out = format!("{}\n{details}", why.summary);
    if let Some(hint) = why.hint.filter(|hint| !hint.is_empty()) {
        out += &format!("hint: {hint}\n");
    }

    let resource =
        why.build.map(FollowedResource::from).or(why.rollout.map(FollowedResource::from));
    let mut once = Once::after(&out);
    if let Some(FollowedResource::Rollout(rollout)) = &resource {
        out += &evidence(rollout, &mut once);
    }
    if let Some(details) = resource.as_ref().and_then(|resource| other_details(resource, &mut once))
    {
        out += &format!("\n{details}");
    }
    if !why.events.is_empty() {
        out += "\n";
    }

    if why.events_truncated {
        let kind =
            if matches!(resource, Some(FollowedResource::Build(_))) { "build" } else { "rollout" };
        out += &format!(
            "older events are left out; list them with `swell events --subject {kind}/{} --after 0.0`\n",
            why.id
        );
    }
    let once = Once::after(&out);
    out + &timeline(context, why.events, once)
}

/// Formats the verdicts and the traffic metrics of both releases. The metrics come from the running
/// bake, or otherwise from the last verdict that was based on traffic.
fn evidence(rollout: &RolloutView, once: &mut Once) -> String {
    let mut out =
        rollout.not_judged.iter().fold(String::new(), |out, sentence| out + sentence + "\n");
    if let Some(rehearsal) = rollout.rehearsal.as_ref().filter(|it| it.plan.is_some()) {
        out += once.say(&rehearsal_details(rehearsal)).unwrap_or_default();
    }
    out += &other_failed_targets(
        rollout.health.as_ref().map_or(&[], |health| health.failure.as_slice()),
        once,
    );
    out.extend(rollout.health.iter().map(|now| health::warning_lines("", now)));
    for warning in traffic::warnings(rollout) {
        // The health of the deployment repeats some warnings of its last rollout.
        if !out.contains(&warning) {
            out += &format!("{warning}\n");
        }
    }
    for slow in &rollout.slowest {
        if let Some(problem) = &slow.problem {
            out += &format!("{}: {problem}\n", slow.target);
        }
    }

    let live = traffic::arms(rollout);
    let last = rollout.verdicts.iter().rposition(|record| record.traffic.is_some());
    for (place, record) in rollout.verdicts.iter().enumerate() {
        out += &format!("{}\n", verdict(record, once));
        if live.is_none()
            && Some(place) == last
            && let Some(measured) = &record.traffic
        {
            out += &traffic::comparison([&measured.new, &measured.old]);
            out += &traffic::concerns(measured, &record.evidence);
        }
    }

    if let Some((position, arms)) = traffic::position(rollout).zip(live) {
        out += &format!("now {position}\n{}", traffic::comparison(arms));
    }
    out
}

/// Formats the events, omitting causes that the report has already given. Of consecutive equal
/// events, only the first is shown.
fn timeline(context: &Context, mut events: Vec<EventView>, mut once: Once) -> String {
    for event in &mut events {
        let data = |key: DataKey| event.data.get(key.as_str());
        event.why = match (data(DataKey::Wave), data(DataKey::Gate), data(DataKey::Verdict)) {
            // Omit the evidence, which the list of verdicts has already shown.
            (Some(wave), Some(gate), Some(verdict)) => {
                Some(format!("wave {wave} {gate}: {verdict}"))
            }
            (_, Some(_), _) | (_, _, Some(_)) => None,
            _ if event.kind == EventKind::RolloutTrafficShifted.to_string() => event.why.clone(),
            _ => event.why.as_ref().and_then(|why| once.new_clauses(why)),
        };
    }

    let runs = events.chunk_by(|one, next| {
        (&one.kind, &one.to, &one.why, &one.by) == (&next.kind, &next.to, &next.why, &next.by)
    });
    let line = |run: &[EventView]| match (events::line(context, &run[0]), run.len()) {
        (line, 1) => line,
        (line, count) => format!("{}, {count} times\n", line.trim_end()),
    };
    runs.map(line).collect()
}

//! `/v1/why/{id}`: explains the state of a build or rollout with its verdicts, failures, last
//! output and events.

use std::sync::Arc;

use axum::{Json, extract::State};

use super::{builds, events, rollouts};
use crate::{app::App, input::At, problem::Problem, reads::waits::Waits};
use swell_api::{cluster::why::WhyView, event::EventView, reason};
use swell_artifacts::segments::events::NewestEvents;
use swell_raft::View;
use swell_records::{
    build::{Build, BuildState},
    rollout::{EndReason, Rollout, RolloutState, TargetSample, TrafficEvidence},
};
use swell_values::{
    ids::{BuildId, RolloutId},
    subject::Subject,
};
use swell_views::why::circumstance_hint;

/// Explains the state of a build (`b42`) or rollout (`r7`), even if it is archived.
#[utoipa::path(
    get, path = "/v1/why/{id}", operation_id = "getExplanation", tag = "events",
    params(("id" = String, Path)),
    responses((status = OK, body = WhyView)),
)]
pub async fn get(State(app): State<App>, At(id): At<String>) -> Result<Json<WhyView>, Problem> {
    let waits = Arc::clone(&app.waits);
    if let Ok(id) = id.parse::<BuildId>() {
        let build = builds::live_or_archived(&app, id).await?;
        let events =
            events::about(&app, Subject::Build(id), build.created_at, build.ended_at).await?;
        return app.read(move |view| Ok(Json(of_build(view, &waits, events, build)?))).await;
    }
    if let Ok(id) = id.parse::<RolloutId>() {
        let rollout = rollouts::live_or_archived(&app, id).await?;
        let events =
            events::about(&app, Subject::Rollout(id), rollout.created_at, rollout.ended_at).await?;
        let measured = rollouts::measured(&app, &rollout).await?;
        return app
            .read(move |view| {
                Ok(Json(of_rollout(view, &waits, events, &rollout, measured.as_ref())?))
            })
            .await;
    }

    Err(Problem::invalid(
        format!("`{id}` is not the id of a build or rollout"),
        "write an id such as `b42` or `r7`",
    ))
}

fn of_build(
    view: &View,
    waits: &Waits,
    newest: NewestEvents,
    build: Build,
) -> Result<WhyView, Problem> {
    let id = build.id;
    let state = build.state;
    let shown = builds::full(view, waits, build)?;
    let failure = if state.is_failure() {
        shown.attempts.last().and_then(|attempt| attempt.failure.as_ref())
    } else {
        None
    };
    let because = shown
        .waits_for
        .as_ref()
        .or(shown.verification.as_ref())
        .or(failure.map(|failure| &failure.reason));

    Ok(WhyView {
        id: id.to_string(),
        summary: match shown.cancel_requested && !shown.ended {
            true => format!(
                "{id} is being canceled; waiting for {}",
                shown.waits_for.as_deref().unwrap_or("the runner")
            ),
            false => sentence(id, &predicate(state), because),
        },
        hint: failure.map(|failure| failure.hint.clone()),
        events: newest.events.into_iter().map(EventView::from).collect(),
        events_truncated: newest.is_truncated,
        build: Some(shown),
        rollout: None,
    })
}

fn of_rollout(
    view: &View,
    waits: &Waits,
    newest: NewestEvents,
    rollout: &Rollout,
    measured: Option<&TrafficEvidence>,
) -> Result<WhyView, Problem> {
    let id = rollout.id;
    let shown = rollouts::full(view, waits, rollout, measured)?;
    let failing = if rollout.has_failed_a_gate() { shown.why.as_ref() } else { None };
    let is_stuck = matches!(rollout.end_reason, Some(EndReason::NotRestored { .. }));
    let stuck =
        if is_stuck { Some(TargetSample::of(view, &rollout.sets.restore_failed)?) } else { None };
    let not_restored = stuck.map(|stuck| reason::not_restored(rollout, &stuck));
    let waiting = if rollout.state == RolloutState::Blocked {
        None
    } else {
        shown.waits_for.as_ref().map(|reason| format!("waiting for {reason}"))
    };
    let because = not_restored
        .as_ref()
        .or(failing)
        .or(waiting.as_ref())
        .or(shown.waits_for.as_ref())
        .or(shown.why.as_ref());

    let first_hint = || shown.failures.first().map(|failed| failed.failure.hint.clone());
    let hint = if is_stuck {
        Some(reason::not_restored_hint(rollout))
    } else {
        circumstance_hint(view, rollout)?.or_else(|| reason::verdict_hint(rollout))
    };
    let watch =
        shown.watch.as_ref().filter(|watch| watch.is_notable() && !rollout.has_failed_a_gate());
    let hint = watch.and_then(|watch| watch.hint.clone()).or(hint);
    let hint = hint.or_else(|| shown.health.as_ref()?.hint.clone()).or_else(first_hint);
    let now =
        shown.health.as_ref().map(|health| format!("; now {}: {}", health.state, health.summary));

    let summary = match watch {
        Some(watch) if shown.ended => format!("{id} has ended; {}", watch.summary),
        Some(watch) => format!("{id} is {}: {}", shown.state, watch.summary),
        None => sentence(id, &format!("is {}", shown.state), because),
    };
    Ok(WhyView {
        id: id.to_string(),
        summary: summary + &now.unwrap_or_default(),
        hint,
        events: newest.events.into_iter().map(EventView::from).collect(),
        events_truncated: newest.is_truncated,
        build: None,
        rollout: Some(shown),
    })
}

/// The phrase that describes a build's state, to follow its id in a sentence.
fn predicate(state: BuildState) -> String {
    match state {
        BuildState::BuildFailed => "failed".to_owned(),
        BuildState::TestFailed => "failed its tests".to_owned(),
        BuildState::TimedOut => "timed out".to_owned(),
        _ => format!("is {state}"),
    }
}

fn sentence(id: impl std::fmt::Display, predicate: &str, because: Option<&String>) -> String {
    because.map_or_else(
        || format!("{id} {predicate}"),
        |because| format!("{id} {predicate}: {because}"),
    )
}

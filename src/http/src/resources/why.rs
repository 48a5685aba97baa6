//! `/v1/why/{id}`: explains the state of a build or rollout with its verdicts, failures, last
//! output and events.

use std::sync::Arc;

use axum::{Json, extract::State};

use super::{builds, events, rollouts};
use crate::{app::App, input::At, problem::Problem, reads::waits::Waits};
use swell_api::{cluster::why::WhyView, event::EventView, reason, rollout::RolloutView};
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
use swell_views::why::{circumstance_hint, health_since};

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
        remedies: Vec::new(),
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

    let watch =
        shown.watch.as_ref().filter(|watch| watch.is_notable() && !rollout.has_failed_a_gate());
    let (steps, remedies) = match health_since(view, rollout)? {
        // Only a deploy that its rehearsal has stopped has remedies after its end.
        _ if shown.ended && !shown.remedies.is_empty() => {
            (shown.hint.clone(), shown.remedies.clone())
        }
        Some(health) => (health.hint, health.remedies),
        None if shown.ended => (shown.health.as_ref().and_then(|it| it.hint.clone()), Vec::new()),
        None => (shown.hint.clone(), shown.remedies.clone()),
    };
    let details = match watch.and_then(|watch| watch.hint.clone()) {
        Some(hint) if remedies.is_empty() => Some(hint),
        _ => details_hint(view, rollout, &shown, !remedies.is_empty())?,
    };
    let hint = steps.into_iter().chain(details).reduce(|steps, more| format!("{steps}; {more}"));
    let now =
        shown.health.as_ref().map(|health| format!("; now {}: {}", health.state, health.summary));

    let summary = match watch {
        Some(watch) if shown.ended => format!("{id} has ended; {}", watch.summary),
        Some(watch) => {
            let state = sentence(id, &format!("is {}", shown.state), because);
            if state.contains(&watch.summary) {
                state
            } else {
                format!("{state}; {}", watch.summary)
            }
        }
        None => sentence(id, &format!("is {}", shown.state), because),
    };
    Ok(WhyView {
        id: id.to_string(),
        summary: summary + &now.unwrap_or_default(),
        hint,
        remedies,
        events: newest.events.into_iter().map(EventView::from).collect(),
        events_truncated: newest.is_truncated,
        build: None,
        rollout: Some(shown),
    })
}

/// What the evidence of a rollout suggests. It follows the remedies, and never competes.
fn details_hint(
    view: &View,
    rollout: &Rollout,
    shown: &RolloutView,
    has_remedies: bool,
) -> Result<Option<String>, Problem> {
    if matches!(rollout.end_reason, Some(EndReason::NotRestored { .. })) {
        return Ok(reason::not_restored_hint(rollout));
    }
    if !has_remedies && let Some(hint) = circumstance_hint(view, rollout)? {
        return Ok(Some(hint));
    }
    let of_agent = || shown.failures.first().map(|failed| failed.failure.hint.clone());
    Ok(reason::verdict_hint(rollout).or_else(of_agent))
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

//! `/v1/rollouts/{id}/preview`: the header with which testers reach a release on trial. No other
//! response contains the header's token.

use axum::{Json, extract::State, response::IntoResponse};
use hyper::{StatusCode, header::CACHE_CONTROL};

use super::rollouts;
use crate::{app::App, input::At, problem::Problem};
use swell_api::traffic::{PreviewView, judgment::unjudged_because};
use swell_records::rollout::{PREVIEW_HEADER, RolloutHead, RolloutState, Split};
use swell_values::ids::RolloutId;

/// Shows the header with which testers reach the new release through a gateway. The judge does not
/// count their requests.
#[utoipa::path(
    get, path = "/v1/rollouts/{id}/preview", operation_id = "getRolloutPreview", tag = "rollouts",
    params(("id" = String, Path)),
    responses((status = OK, body = PreviewView)),
)]
pub async fn get(
    State(app): State<App>,
    At(id): At<RolloutId>,
) -> Result<impl IntoResponse, Problem> {
    let rollout = rollouts::live_or_archived(&app, id).await?;
    let split = rollouts::deployment_of(&app, &rollout)?.and_then(|deployment| deployment.split);
    let token = split.as_ref().filter(|split| split.rollout == id).and_then(Split::preview_token);
    let token = token.ok_or_else(|| not_on_trial(&rollout))?;
    Ok((
        [(CACHE_CONTROL, "no-store")],
        Json(PreviewView { header: PREVIEW_HEADER.to_owned(), token }),
    ))
}

fn not_on_trial(rollout: &RolloutHead) -> Problem {
    let RolloutHead { id, release, state, .. } = rollout;
    let because = match rollout.settings.unsplit {
        _ if *state == RolloutState::Blocked => format!("{id} has not started"),
        _ if !state.is_forward() => format!("{id} is {state}"),
        Some(_) => {
            unjudged_because(&rollout.settings).unwrap_or("a rollback splits no traffic").to_owned()
        }
        None => "a rollback has taken its traffic".to_owned(),
    };

    let hint = format!(
        "a preview needs a running rollout that splits traffic; `swell status {}` lists those",
        rollout.pipeline
    );
    Problem::new(
        StatusCode::CONFLICT,
        "not_on_trial",
        format!("{release} cannot be previewed, because {because}"),
        hint,
    )
}

//! `/v1/rollouts/{id}/analysis`: the judge's measurements over time.

use axum::{Json, extract::State};
use futures::TryStreamExt as _;

use super::rollouts;
use crate::{app::App, input::At, problem::Problem};
use swell_api::traffic::analysis::{AnalysisView, RoundView};
use swell_records::{gate::Gate, rollout::Evidence};
use swell_values::{digest::Digest, ids::RolloutId};
use swell_wire::routing::traffic::{SeriesKey, SeriesPoint};

/// Maximum number of bakes in one response.
const ROUNDS_MAX: usize = 20;

/// Shows errors, latency and evidence during each bake of a rollout, together with the judge's
/// limits.
#[utoipa::path(
    get, path = "/v1/rollouts/{id}/analysis", operation_id = "getRolloutAnalysis", tag = "rollouts",
    params(("id" = String, Path)),
    responses((status = OK, body = AnalysisView)),
)]
pub async fn get(
    State(app): State<App>,
    At(id): At<RolloutId>,
) -> Result<Json<AnalysisView>, Problem> {
    let rollout = rollouts::live_or_archived(&app, id).await?;
    let mut rounds = Vec::new();
    if let Some(now) = rollouts::measured(&app, &rollout).await?
        && rollout.pending.contains(&Gate::Analysis)
    {
        let key =
            SeriesKey { rollout: id, service: now.service.clone(), region: now.region.clone() };
        rounds.push(RoundView::new(
            &rollout,
            rollout.wave,
            rollout.step,
            None,
            &app.sessions.bake_series(key).await,
            &now,
        ));
    }

    for record in rollout.verdicts.iter().rev() {
        if let Evidence::Traffic(last) = &record.evidence
            && rounds.len() < ROUNDS_MAX
        {
            let earlier = stored(&app, last.series).await.unwrap_or_default();
            rounds.push(RoundView::new(
                &rollout,
                record.wave,
                record.step,
                Some(record.verdict),
                &earlier,
                last,
            ));
        }
    }
    rounds.reverse();
    Ok(Json(AnalysisView { rounds }))
}

/// Reads a stored series. Returns `None` if it is missing: a series is stored just after its
/// verdict, and deleted when its rollout is archived.
async fn stored(app: &App, series: Option<Digest>) -> Option<Vec<SeriesPoint>> {
    let digest = series?;
    let content = &app.content;
    let size = content.stat(digest).await.ok()??.size;
    let parts: Vec<_> = content.get_range(digest, 0..size).await.ok()?.try_collect().await.ok()?;
    serde_json::from_slice(&parts.concat()).ok()
}

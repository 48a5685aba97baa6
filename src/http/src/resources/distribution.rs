//! How artifacts reach targets: the spread of one rollout, and the state of the peer ports.

use axum::{Json, extract::State};

use super::rollouts;
use crate::{app::App, input::At, problem::Problem};
use swell_api::fleet::distribution::{PeerPortsView, SpreadView};
use swell_values::ids::RolloutId;
use swell_views::distribution::{peer_ports_view, spread_view};
use swell_wire::distribution::Spread;

/// Shows how many targets have the artifact of a rollout, and where its bytes came from.
#[utoipa::path(
    get, path = "/v1/rollouts/{id}/spread", operation_id = "getRolloutSpread", tag = "rollouts",
    params(("id" = String, Path)),
    responses((status = OK, body = SpreadView)),
)]
pub async fn spread(
    State(app): State<App>,
    At(id): At<RolloutId>,
) -> Result<Json<SpreadView>, Problem> {
    let rollout = rollouts::live_or_archived(&app, id).await?;
    let spread = app.sessions.spreads(Some(id)).await.remove(&id);
    app.read(move |view| Ok(Json(spread_view(view, &rollout, spread)?))).await
}

/// Shows which peer ports the agents could not reach during the newest rollouts, and which peers
/// sent corrupt data.
#[utoipa::path(
    get, path = "/v1/peer-ports", operation_id = "getPeerPorts", tag = "fleet",
    responses((status = OK, body = PeerPortsView)),
)]
pub async fn ports(State(app): State<App>) -> Result<Json<PeerPortsView>, Problem> {
    let ports = Spread::of_ports(app.sessions.spreads(None).await.into_values());
    app.read(move |view| Ok(Json(peer_ports_view(view, &ports)?))).await
}

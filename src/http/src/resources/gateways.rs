//! `/v1/gateways`: the machines that forward users' requests.

use axum::{Json, extract::State};

use crate::{
    app::App,
    input::Params,
    problem::Problem,
    reads::page::{self, Listing, Page},
};
use swell_api::fleet::GatewayView;
use swell_model::{
    fleet::RegisteredGateway,
    tables::{Key, key},
};

/// Lists the gateways that are connected, or were within the last minute.
#[utoipa::path(
    get, path = "/v1/gateways", operation_id = "listGateways", tag = "cluster",
    params(Listing), responses((status = OK, body = Page<GatewayView>)),
)]
pub async fn list(
    State(app): State<App>,
    Params(query): Params<Listing>,
) -> Result<Json<Page<GatewayView>>, Problem> {
    let (limit, connected) = (page::limit(query.limit)?, app.sessions.connected_gateways());
    app.read(move |view| {
        let scan = page::scan(Key::all(), query.cursor.as_deref().map(key));
        let (gateways, last) = page::collect::<_, RegisteredGateway>(view, scan, limit, |_| true)?;
        let shown =
            |gateway: RegisteredGateway| GatewayView::new(connected.contains(&gateway.id), gateway);
        Ok(Json(Page {
            items: gateways.into_iter().map(shown).collect(),
            next: last.map(|last| last.id.0),
            as_of: view.applied(),
        }))
    })
    .await
}

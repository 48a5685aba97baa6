//! `/v1/gateways`: the machines that forward users' requests.

use axum::{Json, extract::State};
use hyper::StatusCode;

use crate::{
    app::App,
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::{fleet::GatewayView, page::Listing};
use swell_records::{
    fleet::{FleetAction, RegisteredGateway},
    rejection::Rejection,
    tables::{Key, ReadTables as _, Scan, key},
};
use swell_values::{service::ServedServices, subject::Subject};

/// Lists the gateways. A lost one stays listed until it returns or is removed.
#[utoipa::path(
    get, path = "/v1/gateways", operation_id = "listGateways", tag = "cluster",
    params(Listing), responses((status = OK, body = Page<GatewayView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<Listing>,
) -> Result<Json<Page<GatewayView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let connected = app.sessions.connected_gateways();
    app.read(move |view| {
        let scan = page::scan(Key::all(), query.cursor.as_deref().map(key));
        let (gateways, last) = page::collect::<_, RegisteredGateway>(view, scan, limit, |_| true)?;
        let visible = rights.visible(view)?;
        let shown = |mut gateway: RegisteredGateway| {
            if let ServedServices::Only(services) = &mut gateway.serves {
                services.retain(|service| visible.pipeline(&service.pipeline));
            }
            GatewayView::new(connected.contains(&gateway.id), gateway)
        };
        Ok(Json(Page {
            items: gateways.into_iter().map(shown).collect(),
            next: last.map(|last| last.id.0),
            as_of: view.applied(),
        }))
    })
    .await
}

/// Removes a stopped gateway, so that rollouts do not wait for it and nobody is alerted to it.
/// Unless its token is revoked, the gateway can connect again.
#[utoipa::path(
    delete, path = "/v1/gateways/{gateway}", operation_id = "removeGateway", tag = "cluster",
    params(("gateway" = String, Path)),
    responses((status = NO_CONTENT, description = "The gateway is removed.")),
)]
pub async fn remove(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<String>,
) -> Result<StatusCode, Problem> {
    if connected_names(&app).await?.contains(&name) {
        return Err(Rejection::GatewayConnected(Subject::Gateway(name)).into());
    }
    app.propose(caller, guards, FleetAction::RemoveGateway { name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A gateway whose token was just revoked is already lost, although its session has yet to end.
async fn connected_names(app: &App) -> Result<Vec<String>, Problem> {
    let connected = app.sessions.connected_gateways();
    app.read_latest(move |view| {
        let mut names = Vec::new();
        view.for_each(Scan::all(), |gateway: RegisteredGateway| {
            if connected.contains(&gateway.id) && !gateway.is_lost {
                names.push(gateway.name);
            }
        })?;
        Ok(names)
    })
    .await
}

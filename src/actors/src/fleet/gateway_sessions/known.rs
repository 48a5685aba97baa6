//! Registers gateways in state. Every server waits for all registered gateways, because a gateway
//! keeps routing by the last table that any server sent it.

use crate::fleet::{disconnect_reason::DisconnectReason, machine_versions};
use swell_raft::{Node, View};
use swell_records::{
    cluster::Cluster,
    domain::{DomainAction, GatewayFrontend},
    fleet::{FleetAction, RegisteredGateway, outdated::Machine},
    tables::{ReadTables as _, Scan, TablesError, key},
};
use swell_values::principal::{Principal, Role};
use swell_wire::{
    interfaces::{Proposal, Proposer as _},
    routing::messages::GatewayHello,
};

/// Reads the registered gateways that are not lost. Blocking.
pub fn registered(view: &View) -> Result<Vec<RegisteredGateway>, TablesError> {
    let mut gateways = Vec::new();
    view.for_each(Scan::all(), |gateway: RegisteredGateway| gateways.push(gateway))?;
    gateways.retain(|gateway| !gateway.is_lost);
    Ok(gateways)
}

/// Ensures that a gateway is registered before it is sent routes. Returns the minimum log index of
/// the routes that it may be sent. Departures up to that index may not have waited for the gateway,
/// so older routes may point to stopped instances.
pub async fn admit(node: &Node, hello: &GatewayHello) -> Result<u64, DisconnectReason> {
    let view = node.linearizable_view().await.map_err(failed)?;
    let index = if is_registered(&view, hello)? {
        Cluster::load(&view).map_err(failed)?.revision
    } else {
        register(node, hello).await?
    };

    let recorded: Option<GatewayFrontend> = view.get(&key(hello.name.as_str())).map_err(failed)?;
    record_frontend(node, hello, recorded).await?;

    let machine = Machine::Gateway(hello.gateway.clone());
    machine_versions::record(node, machine, hello.version).await.map_err(failed)?;
    Ok(index)
}

/// Records what the gateway is set to serve, unless that is `recorded` already.
async fn record_frontend(
    node: &Node,
    hello: &GatewayHello,
    recorded: Option<GatewayFrontend>,
) -> Result<(), DisconnectReason> {
    let is_recorded = match recorded {
        Some(known) => {
            known.serves == hello.serves && hello.frontend.as_deref() == Some(&known.frontend)
        }
        None => hello.frontend.is_none(),
    };
    if is_recorded {
        return Ok(());
    }

    let action = DomainAction::RecordFrontend {
        gateway: hello.name.clone(),
        serves: hello.serves.clone(),
        frontend: hello.frontend.clone(),
    };
    let principal = Principal::new(Role::Gateway, hello.name.as_str());
    node.propose(Proposal::new(action, principal)).await.map(drop).map_err(failed)
}

/// Whether the gateway of `hello` is registered in state with the services that it now serves.
pub fn is_registered(view: &View, hello: &GatewayHello) -> Result<bool, DisconnectReason> {
    let registered =
        view.get::<RegisteredGateway>(&key(hello.gateway.0.as_str())).map_err(failed)?;
    Ok(registered.is_some_and(|gateway| !gateway.is_lost && gateway.serves == hello.serves))
}

/// Registers a gateway, so that every server waits for it with a new grace period. Returns the log
/// index from which they do.
pub async fn register(node: &Node, hello: &GatewayHello) -> Result<u64, DisconnectReason> {
    let action = FleetAction::RegisterGateway {
        id: hello.gateway.clone(),
        name: hello.name.clone(),
        serves: hello.serves.clone(),
    };
    Ok(node
        .propose(Proposal::new(action, Principal::new(Role::Gateway, hello.name.as_str())))
        .await
        .map_err(failed)?
        .index)
}

fn failed(error: impl std::error::Error) -> DisconnectReason {
    tracing::warn!(%error, "failed to register a gateway");
    DisconnectReason::NotRegistered
}

//! Asks agents and gateways what they have from before a restore, and has it recorded. A session
//! sends nothing else until then, because the restored state would take those things away.

use std::collections::BTreeMap;

use futures::{SinkExt as _, StreamExt as _};
use tokio::time::timeout;

use crate::supervision::supervise::blocking;
use swell_projections::routes::HeldRoutes;
use swell_raft::Node;
use swell_records::{
    cluster::Cluster,
    domain::{DomainAction, InternalSites, Sites},
    restore::{Inventory, Restore, RestoreAction, Sighting},
    rollout::Deployment,
    tables::{ReadTables as _, Scan, TablesError},
};
use swell_values::{
    ids::{DeploymentId, TargetName},
    principal::{Principal, Role},
};
use swell_wire::{
    interfaces::{Link, Proposal, ProposeError, Proposer as _},
    protocol::{AgentToServer, SILENCE_MAX, ServerToAgent},
    routing::messages::{GatewayHello, GatewayToServer, ServerToGateway},
};

/// The most services, releases and instances, taken together, that one gateway may show.
const HELD_ENTRIES_MAX: usize = 250_000;
/// The most deployments in one command, and the most targets that it names for each.
const SIGHTINGS_MAX: usize = 20;
const SIGHTED_TARGETS_MAX: usize = 1000;

/// The most frames of one inventory. Together they fit into one command.
const INVENTORY_FRAMES_MAX: usize = 16;

/// The most domains in one command, and the most maintenance pages.
const KEPT_SITES_MAX: usize = 200;

/// Why a machine could not be surveyed. Its session ends, and it keeps what it has.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SurveyError {
    #[error("the machine did not answer")]
    NoAnswer,
    #[error("the gateway has more than {HELD_ENTRIES_MAX} routes")]
    TooLarge,
    #[error(transparent)]
    Tables(#[from] TablesError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Records the inventory of `target`, unless that is done or the cluster was never restored.
/// Returns the first log index whose desired state the agent may be sent.
pub(crate) async fn agent(
    node: &Node,
    target: u32,
    name: &TargetName,
    link: &mut Link<AgentToServer, ServerToAgent>,
) -> Result<u64, SurveyError> {
    let Some(restore) = Restore::load(&node.view())? else { return Ok(0) };
    if restore.surveyed.contains(target) {
        return Ok(restore.revision);
    }

    let answer = timeout(SILENCE_MAX.as_duration(), fetch_inventory(link)).await;
    let inventory = answer.ok().flatten().ok_or(SurveyError::NoAnswer)?;

    let action = RestoreAction::SurveyTarget { target, inventory };
    let principal = Principal::new(Role::Agent, name.as_str());
    Ok(node.propose(Proposal::new(action, principal)).await?.index)
}

/// Asks an agent for its inventory, and puts the parts together.
async fn fetch_inventory(link: &mut Link<AgentToServer, ServerToAgent>) -> Option<Inventory> {
    link.outgoing.send(ServerToAgent::InventoryWanted).await.ok()?;
    let mut parts = BTreeMap::new();
    for _ in 0..INVENTORY_FRAMES_MAX {
        match link.incoming.next().await? {
            AgentToServer::InventoryPart(part) => parts.extend(part.deployments),
            AgentToServer::Inventory(mut inventory) => {
                inventory.deployments.append(&mut parts);
                return Some(inventory);
            }
            _ => return None,
        }
    }
    None
}

/// Fetches a gateway's routes and internal ports if a deployment may be detached. Also returns the
/// first log index whose routes the gateway may be sent.
pub(crate) async fn gateway(
    node: &Node,
    hello: &GatewayHello,
    link: &mut Link<GatewayToServer, ServerToGateway>,
) -> Result<(HeldRoutes, InternalSites, u64), SurveyError> {
    let view = node.view();
    if Restore::load(&view)?.is_none() {
        return Ok(Default::default());
    }
    let is_from_before = hello.state_version.cluster < Cluster::load(&view)?.generation;
    let has_detached = move || {
        let mut found = false;
        view.for_each(Scan::all(), |deployment: Deployment| found |= deployment.is_detached())?;
        Ok::<_, TablesError>(found)
    };
    if !is_from_before && blocking(has_detached).await.transpose()? == Some(false) {
        return Ok(Default::default());
    }

    let fetched = timeout(SILENCE_MAX.as_duration(), fetch_routes(link)).await;
    let (mut held, sites) = fetched.map_err(|_| SurveyError::NoAnswer)??;
    held.retain(|service, _| hello.serves.contains(service));
    let internal = sites.internal.clone();

    if !is_from_before {
        return Ok((held, internal, 0));
    }

    record_sites(node, hello, sites).await?;
    let index = record_routes(node, hello, &held).await?;
    Ok((held, internal, index))
}

async fn fetch_routes(
    link: &mut Link<GatewayToServer, ServerToGateway>,
) -> Result<(HeldRoutes, Sites), SurveyError> {
    link.outgoing.send(ServerToGateway::RoutesWanted).await.map_err(|_| SurveyError::NoAnswer)?;

    let mut held = HeldRoutes::new();
    let mut sites = Sites::default();
    let mut entries = 0;
    while let Some(message) = link.incoming.next().await {
        let GatewayToServer::Holds(frame) = message else { continue };
        for route in frame.services.values() {
            entries += 1 + route.releases.values().map(|of| 1 + of.len()).sum::<usize>();
        }
        if entries > HELD_ENTRIES_MAX {
            return Err(SurveyError::TooLarge);
        }

        held.extend(frame.services);
        if let Some(shown) = frame.sites {
            sites = Sites::clone(&shown);
        }
        if !frame.more {
            return Ok((held, sites));
        }
    }
    Err(SurveyError::NoAnswer)
}

async fn record_sites(
    node: &Node,
    hello: &GatewayHello,
    mut sites: Sites,
) -> Result<(), SurveyError> {
    sites.limit_to(&hello.serves);
    let mut domains = sites.domains.into_iter();
    let mut maintenance = sites.maintenance.into_iter();

    while domains.len() + maintenance.len() > 0 {
        let action = DomainAction::Keep {
            gateway: hello.name.clone(),
            generation: hello.state_version.cluster,
            index: hello.state_version.index,
            sites: Sites {
                internal: Default::default(),
                domains: domains.by_ref().take(KEPT_SITES_MAX).collect(),
                maintenance: maintenance.by_ref().take(KEPT_SITES_MAX).collect(),
            },
        };
        let principal = Principal::new(Role::Gateway, hello.name.as_str());
        node.propose(Proposal::new(action, principal)).await?;
    }
    Ok(())
}

async fn record_routes(
    node: &Node,
    hello: &GatewayHello,
    held: &HeldRoutes,
) -> Result<u64, SurveyError> {
    let mut left = sightings_in(held).into_iter();
    loop {
        let sightings = left.by_ref().take(SIGHTINGS_MAX).collect();
        let is_last = left.len() == 0;
        let finished = is_last.then(|| hello.gateway.clone());

        let action = RestoreAction::SurveyGateway { sightings, finished };
        let principal = Principal::new(Role::Gateway, hello.name.as_str());
        let outcome = node.propose(Proposal::new(action, principal)).await?;
        if is_last {
            return Ok(outcome.index);
        }
    }
}

fn sightings_in(held: &HeldRoutes) -> BTreeMap<DeploymentId, Sighting> {
    let mut sightings: BTreeMap<DeploymentId, Sighting> = BTreeMap::new();
    for (service, route) in held {
        let id = DeploymentId::new(&service.pipeline, &service.environment);
        let sighting = sightings.entry(id).or_default();
        for (release, instances) in &route.releases {
            let capacity = SIGHTED_TARGETS_MAX - sighting.targets.len();
            sighting.targets.extend(instances.iter().take(capacity).map(|one| one.target.clone()));
            sighting.newest_release = sighting.newest_release.max(release.number);
        }
    }
    sightings
}

//! Collects recorded requests from the gateways of all servers. This does not use the mesh, whose
//! answers must be small and ready at once: a server would have to keep the requests for it.

use std::time::Duration;

use futures::future::{join, join_all};
use swell_peers::{Channel, Method, Peers};
use swell_values::ids::DeploymentId;
use swell_wire::{
    clone::RecordedRequest,
    routing::recording::{DEPLOYMENT_BYTES_MAX, choose},
};

use crate::fleet::gateway_sessions::{COLLECT_WITHIN, GatewaySessions};

const RECORDED: Method<DeploymentId, Vec<RecordedRequest>> =
    Method::new("gateways/recorded", Channel::Bulk)
        .timeout(COLLECT_WITHIN.saturating_add(Duration::from_millis(500)))
        .bytes_max(2 * DEPLOYMENT_BYTES_MAX);

/// Answers the other servers with the requests at `gateways`.
pub(super) fn answer(peers: &Peers, gateways: GatewaySessions) {
    peers.answer(&RECORDED, move |_, deployment| {
        let gateways = gateways.clone();
        async move { gateways.recorded_requests(deployment).await }
    });
}

/// The requests at `gateways`, and at the gateways of those `servers` that answer in time.
pub(super) async fn collect(
    gateways: &GatewaySessions,
    peers: Option<&Peers>,
    servers: impl IntoIterator<Item = u64>,
    deployment: DeploymentId,
) -> Vec<RecordedRequest> {
    let mut calls = Vec::new();
    if let Some(peers) = peers {
        for server in servers {
            calls.push(peers.call(server, &RECORDED, &deployment));
        }
    }
    let own = gateways.recorded_requests(deployment.clone());
    let (mut requests, answers) = join(own, join_all(calls)).await;
    requests.extend(answers.into_iter().flatten().flatten());
    choose(requests, DEPLOYMENT_BYTES_MAX)
}

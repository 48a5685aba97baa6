//! A simulated gateway. It receives every update of its routes, and confirms the state version that
//! it would serve. It stores no routes and forwards nothing.

use std::{collections::BTreeMap, net::SocketAddr};

use swell_session::{Client, Credential, Session};
use swell_values::{
    ids::GatewayId,
    service::{ServedServices, ServiceKey},
};
use swell_wire::{
    desired::StateVersion,
    protocol::{HEARTBEAT_EVERY, PROTOCOL_VERSION},
    routing::{
        messages::{GatewayHello, GatewayToServer, ServerToGateway},
        table::{RoutesHash, ServiceRoute},
        traffic::{TRIALS_EVERY, TrialReport},
    },
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{Error, connect::open_session};

/// What a simulated gateway has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Received {
    /// Frames with routes.
    pub frames: u64,
    /// Bytes of all frames.
    pub bytes: u64,
    /// State version of the newest routes.
    pub state_version: StateVersion,
}

/// Runs a gateway's session until the server ends it, and keeps `received` up to date.
///
/// # Errors
/// Always fails in the end, with the reason why the session ended.
pub async fn run(
    server: SocketAddr,
    token: &str,
    name: &str,
    received: &watch::Sender<Received>,
) -> Result<(), Error> {
    let mut session: Session<ServerToGateway, GatewayToServer> =
        open_session(&Client::GATEWAY, server, 0, &Credential::Token(token.to_owned())).await?;
    let mut state_version = StateVersion::default();
    let hello = GatewayHello {
        version: PROTOCOL_VERSION,
        gateway: GatewayId(name.to_owned()),
        name: name.to_owned(),
        region: String::new(),
        zone: "zone-0".to_owned(),
        addresses: Vec::new(),
        serves: ServedServices::All,
        state_version,
        hash: RoutesHash::default(),
        saved: None,
        frontend: None,
    };

    session.send(&GatewayToServer::Hello(hello)).await?;
    let mut heartbeat_at = Instant::now() + HEARTBEAT_EVERY.as_duration();
    let mut trials = BTreeMap::new();
    let mut report_at = Instant::now();
    loop {
        let frame = tokio::select! {
            () = sleep_until(report_at), if !trials.is_empty() => {
                session.send(&GatewayToServer::Trials(trials.values().cloned().collect())).await?;
                report_at = Instant::now() + TRIALS_EVERY.as_duration();
                continue;
            }
            frame = session.receive() => frame?,
            () = sleep_until(heartbeat_at) => {
                session.send(&GatewayToServer::Heartbeat).await?;
                heartbeat_at = Instant::now() + HEARTBEAT_EVERY.as_duration();
                continue;
            }
        };

        match session.decode(&frame)? {
            ServerToGateway::Routes(update) => {
                received.send_modify(|received| received.frames += 1);
                trials.retain(|service, _| {
                    !update.removed.contains(service) && !update.services.contains_key(service)
                });
                trials.extend(update.services.iter().filter_map(|(service, route)| {
                    Some((service.clone(), idle_trial(service, route)?))
                }));
                if !update.more {
                    state_version = update.to;
                    // Confirms at once, as a real gateway does. Agents wait for this confirmation
                    // before they stop old instances.
                    session.send(&GatewayToServer::Routed { state_version }).await?;
                }
            }
            ServerToGateway::Heartbeat
            | ServerToGateway::RoutesWanted
            | ServerToGateway::ReadTraffic
            | ServerToGateway::Record(_) => {}
            ServerToGateway::ReadRecorded(deployment) => {
                let requests = Vec::new();
                session.send(&GatewayToServer::Recorded { deployment, requests }).await?;
            }
            ServerToGateway::Refused(_) | ServerToGateway::Busy { .. } => {
                return Err(Error::Closed { server });
            }
        }

        received.send_modify(|received| {
            received.bytes += frame.len() as u64;
            received.state_version = state_version;
        });
    }
}

/// What a gateway without users reports on a service whose split is on trial. Without a report the
/// rollout would pause.
fn idle_trial(service: &ServiceKey, route: &ServiceRoute) -> Option<TrialReport> {
    let split = route.split.as_ref().filter(|split| split.trial().is_some())?;
    Some(TrialReport {
        service: service.clone(),
        rollout: split.rollout,
        round: split.rounds,
        region: None,
        watched: Default::default(),
        is_fuse_blown: false,
        assets: Default::default(),
        report: Default::default(),
    })
}

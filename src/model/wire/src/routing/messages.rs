//! The messages between gateways and servers, which are sent as MessagePack frames over a
//! WebSocket.

use std::{collections::BTreeSet, net::SocketAddr};

use serde::{Deserialize, Serialize};
use swell_records::domain::Frontend;
use swell_values::{
    ids::{DeploymentId, GatewayId},
    service::ServedServices,
    units::{Millis, Timestamp},
};

use super::{
    table::RoutesHash,
    traffic::{RecentTraffic, TrialReport},
    update::RouteUpdate,
};
use crate::{
    clone::RecordedRequest, desired::StateVersion, history::TrafficPeriod, protocol::Refusal,
};

/// Identity of a gateway, with the hash of its routes, so that only differences are sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayHello {
    /// `wire::PROTOCOL_VERSION` of the gateway.
    pub version: u16,
    pub gateway: GatewayId,
    /// A human-readable name, which need not be unique.
    pub name: String,
    /// The gateway's region. Empty if it has none.
    pub region: String,
    pub zone: String,
    /// Addresses at which it listens for requests.
    pub addresses: Vec<SocketAddr>,
    pub serves: ServedServices,
    /// State version of its routes; the default if it has none.
    pub state_version: StateVersion,
    /// Hash of the gateway's routes. A server that has the same routes sends nothing.
    pub hash: RoutesHash,
    /// State version of the table on the gateway's disk, which it uses after a restart until a
    /// server answers. `None` if it has no saved table.
    #[serde(default)]
    pub saved: Option<StateVersion>,
    /// `None` if no listener routes by host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub frontend: Option<Box<Frontend>>,
}

impl GatewayHello {
    /// The version of the oldest table that the gateway may use, now or after a restart.
    pub fn oldest(&self) -> StateVersion {
        self.saved.map_or(self.state_version, |saved| saved.min(self.state_version))
    }
}

/// A certificate that a gateway reads from a file, and that expires soon or has expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiringFile {
    pub path: String,
    pub not_after: Timestamp,
}

/// Messages of a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GatewayToServer {
    /// The first message of a session.
    Hello(GatewayHello),
    /// One frame of the gateway's table, in answer to [`ServerToGateway::RoutesWanted`].
    Holds(RouteUpdate),
    /// The gateway has applied the routes of this state version, and uses them for every request
    /// from now on.
    Routed { state_version: StateVersion },
    /// The gateway has saved the routes of this state version to disk, so it uses nothing older
    /// after a restart. Sent with a delay and only for the newest version.
    Saved { state_version: StateVersion },
    /// An update does not apply to the gateway's routes. The server responds with all routes.
    SnapshotWanted,
    /// The gateway's measurements of the splits that are on trial. Sent every
    /// [`TRIALS_EVERY`](super::traffic::TRIALS_EVERY) while there are such splits. Several messages
    /// are used if one would exceed the size of a frame.
    Trials(Vec<TrialReport>),
    /// The gateway's requests of the last minute. Sent every
    /// [`RECENT_EVERY`](super::traffic::RECENT_EVERY) while there are such requests, in several
    /// messages if necessary.
    Recent(Vec<RecentTraffic>),
    /// One of the answers to [`ServerToGateway::ReadTraffic`]. It is never sent again.
    Traffic(TrafficPeriod),
    /// The gateway's certificate file that expires first. Sent every
    /// [`RECENT_EVERY`](super::traffic::RECENT_EVERY) while one expires soon.
    Expiring(ExpiringFile),
    /// The answer to [`ServerToGateway::ReadRecorded`].
    Recorded { deployment: DeploymentId, requests: Vec<RecordedRequest> },
    /// The gateway is alive.
    Heartbeat,
}

/// Messages of a server to a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerToGateway {
    /// Changed routes. The next update follows once this one is acknowledged with
    /// [`GatewayToServer::Routed`].
    Routes(RouteUpdate),
    /// Asks for the gateway's table, which knows more than a restored cluster does.
    RoutesWanted,
    /// Asks for the periods that no server has received yet. Sent with each heartbeat.
    ReadTraffic,
    /// The deployments whose requests the gateway records while this session lasts. It drops the
    /// records of all others. Sent once in each session and when they change, but never to a
    /// gateway that awaits its upgrade.
    Record(BTreeSet<DeploymentId>),
    /// Asks for the recorded requests of one of those deployments.
    ReadRecorded(DeploymentId),
    /// The server is alive.
    Heartbeat,
    /// The server refuses this gateway. Retrying will not help until something is changed.
    Refused(Refusal),
    /// The server is overloaded, is about to stop, or has older routes than the gateway. The
    /// gateway tries another server, and may retry this one after `retry_after`.
    Busy { retry_after: Millis },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_may_route_by_the_older_of_its_two_tables() {
        let state_version = |index| StateVersion { cluster: 1, index };
        let hello = |saved: Option<u64>| GatewayHello {
            version: 1,
            gateway: GatewayId("g".into()),
            name: "g".into(),
            region: String::new(),
            zone: "a".into(),
            addresses: Vec::new(),
            serves: ServedServices::All,
            state_version: state_version(5),
            hash: RoutesHash::default(),
            saved: saved.map(state_version),
            frontend: None,
        };
        assert_eq!([None, Some(3), Some(7)].map(|saved| hello(saved).oldest().index), [5, 3, 5]);
    }
}

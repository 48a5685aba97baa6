//! Messages between gateways and servers: MessagePack frames on a WebSocket. Knows nothing of how
//! routes are derived or served.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

pub use super::service::ServedServices;
use super::{
    table::RoutesHash,
    traffic::{RecentTraffic, TrialReport},
    update::RouteUpdate,
};
pub use crate::ids::GatewayId;
use crate::{rollout::assignment::StateVersion, units::Millis, wire::Refusal};

/// Identity of a gateway, with the hash of its routes, so that only differences are sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayHello {
    /// [`crate::wire::PROTOCOL_VERSION`] of the gateway.
    pub version: u16,
    pub gateway: GatewayId,
    /// Name for people. Need not be unique.
    pub name: String,
    /// Empty if it names none.
    pub region: String,
    pub zone: String,
    /// Addresses at which it listens for requests.
    pub addresses: Vec<SocketAddr>,
    pub serves: ServedServices,
    /// State version of its routes; the default if it has none.
    pub state_version: StateVersion,
    /// Hash of its routes. A server with the same ones sends nothing.
    pub hash: RoutesHash,
    /// State version of the table on its disk, by which it routes after a restart until a server
    /// answers. `None`: there is none.
    #[serde(default)]
    pub saved: Option<StateVersion>,
}

impl GatewayHello {
    /// The oldest table that it may route by, now or after a restart.
    pub fn oldest(&self) -> StateVersion {
        self.saved.map_or(self.state_version, |saved| saved.min(self.state_version))
    }
}

/// Messages of a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GatewayToServer {
    /// The first message of a session.
    Hello(GatewayHello),
    /// The gateway obeys the routes of this state version: it routes every request by them from now
    /// on.
    Routed { state_version: StateVersion },
    /// The routes of this state version are on its disk: it routes by nothing older after a
    /// restart. Sent for the newest after a while, not for each.
    Saved { state_version: StateVersion },
    /// An update does not fit the gateway's routes. The server sends all routes.
    SnapshotWanted,
    /// What it has measured of the splits that are on trial. Sent every
    /// [`TRIALS_EVERY`](super::traffic::TRIALS_EVERY) while there are any, in as many messages as
    /// it takes to stay within the size of a frame.
    Trials(Vec<TrialReport>),
    /// The requests of its last minute. Sent every [`RECENT_EVERY`](super::traffic::RECENT_EVERY)
    /// while there were any, in as many messages as it takes.
    Recent(Vec<RecentTraffic>),
    /// The gateway is alive.
    Heartbeat,
}

/// Messages of a server to a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerToGateway {
    /// Changed routes. The next update follows once this one is acknowledged with
    /// [`GatewayToServer::Routed`].
    Routes(RouteUpdate),
    /// The server is alive.
    Heartbeat,
    /// The server refuses this gateway. Trying again without a change is of no use.
    Refused(Refusal),
    /// The server is overloaded, about to stop, or behind the gateway's routes. The gateway tries
    /// another one, and this one after `retry_after`.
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
        };
        assert_eq!([None, Some(3), Some(7)].map(|saved| hello(saved).oldest().index), [5, 3, 5]);
    }
}

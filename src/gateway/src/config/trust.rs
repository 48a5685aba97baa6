//! Which machines may name the client of a request.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// A network such as `10.0.0.0/8`, or a single address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(IpNet);

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let network = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map(Self).map_err(|_| {
            format!("`{text}` is not a network; write it like 10.0.0.0/8 or 192.0.2.7")
        })
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.0.to_string()
    }
}

/// The proxies that a gateway believes.
#[derive(Debug, Clone, Default)]
pub struct Trust {
    pub networks: Vec<Network>,
    /// Whether every direct peer is believed, as the deprecated `trust_forwarded` asks.
    pub any_peer: bool,
    /// Whether connections from `networks` begin with a PROXY protocol header.
    pub proxy_protocol: bool,
}

impl Trust {
    /// Whether `address` is in one of the trusted networks.
    pub fn lists(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.0.contains(&address.to_canonical()))
    }

    /// Whether the forwarding fields of a connection from `peer` are believed.
    pub fn believes(&self, peer: IpAddr) -> bool {
        self.any_peer || self.lists(peer)
    }
}

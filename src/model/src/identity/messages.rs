//! The bodies of `POST /v1/join` and `POST /v1/renew`, and what certificates say. A machine's key
//! is in none of them: it is the one that the machine proves in the TLS handshake.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{
    principal::Role,
    server::ServerInfo,
    units::{Millis, Timestamp},
};

/// Age at which a certificate is renewed: a day.
pub const RENEW_EVERY: Millis = Millis::from_secs(86_400);

/// The lifetime of a certificate: 7 days for servers, 30 for other machines.
pub const fn certificate_lifetime(role: Role) -> Millis {
    Millis::from_secs(86_400 * if matches!(role, Role::Server) { 7 } else { 30 })
}

/// Whether a certificate is to be renewed, by the clock of its holder alone, which may have jumped
/// either way since it was received.
pub fn is_renewal_due(received_at: Timestamp, now: Timestamp) -> bool {
    received_at.0.abs_diff(now.0) >= RENEW_EVERY.0
}

/// The subject of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    pub role: Role,
    /// Name of the target, runner or gateway, or the id of the server.
    pub name: String,
    /// The generation in which the servers were founded, restored or recovered. Binds only servers.
    pub generation: u64,
}

impl Claims {
    /// The subject of a server's certificate.
    pub fn of_server(id: u64, generation: u64) -> Self {
        Self { role: Role::Server, name: id.to_string(), generation }
    }

    /// The id of the server. None for other roles.
    pub fn server(&self) -> Option<u64> {
        self.name.parse().ok().filter(|_| self.role == Role::Server)
    }
}

/// A machine as it describes itself in `POST /v1/join`, whose bearer is the secret of a join token.
/// May be repeated with the same key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Applicant {
    Server(Box<ServerInfo>),
    /// Unless named, region and zone are `default`, and the address is the one that it connects
    /// from.
    Agent {
        name: String,
        region: Option<String>,
        zone: Option<String>,
        labels: BTreeMap<String, String>,
        address: Option<IpAddr>,
    },
    Runner {
        name: String,
        /// Whether it gets only one attempt, at whose end its key is revoked.
        #[serde(default)]
        once: bool,
    },
    Gateway {
        name: String,
    },
}

impl Applicant {
    /// The role that it asks for.
    pub fn role(&self) -> Role {
        match self {
            Self::Server(_) => Role::Server,
            Self::Agent { .. } => Role::Agent,
            Self::Runner { .. } => Role::Runner,
            Self::Gateway { .. } => Role::Gateway,
        }
    }
}

/// The answer to `POST /v1/join`.
#[derive(Clone, Serialize, Deserialize)]
pub struct JoinAnswer {
    pub credentials: Credentials,
    /// In hexadecimal digits. Only for a server, whose id is in its certificate.
    pub seal_key: Option<String>,
}

/// All that a machine needs besides its key. The answer to `POST /v1/renew`, which has no body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The certificate as PEM. That of a server is followed by those of the CAs.
    pub chain: String,
    /// The self-signed certificate of the CA to trust from now on, as PEM.
    pub authority: String,
    /// One more than the number of rotations before that CA.
    pub authority_number: u64,
    /// HOST:PORT of each server's API.
    pub servers: Vec<String>,
}

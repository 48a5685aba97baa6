//! The bodies of `POST /v1/join` and `POST /v1/renew`, and the claims in certificates. No body
//! contains a machine's key. The server uses the key that the machine proves in the TLS handshake.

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

/// Whether a certificate is due for renewal. Only the holder's own clock is used, and that clock
/// may have jumped in either direction since the certificate was received.
pub fn is_renewal_due(received_at: Timestamp, now: Timestamp) -> bool {
    received_at.0.abs_diff(now.0) >= RENEW_EVERY.0
}

/// The subject of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    pub role: Role,
    /// Name of the target, runner or gateway, or the id of the server.
    pub name: String,
    /// The cluster's generation, which begins when the cluster is founded, restored or recovered.
    /// It is checked only for servers.
    pub generation: u64,
}

impl Claims {
    /// The subject of a server's certificate.
    pub fn of_server(id: u64, generation: u64) -> Self {
        Self { role: Role::Server, name: id.to_string(), generation }
    }

    /// The id of the server. None for other roles.
    pub fn server(&self) -> Option<u64> {
        if self.role == Role::Server { self.name.parse().ok() } else { None }
    }
}

/// A machine's description of itself in `POST /v1/join`. The request's bearer token is the secret
/// of a join token. The request may be repeated with the same key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Applicant {
    Server(Box<ServerInfo>),
    /// An agent. Region and zone default to `default`, and the address defaults to the one that the
    /// agent connects from.
    Agent {
        name: String,
        region: Option<String>,
        zone: Option<String>,
        labels: BTreeMap<String, String>,
        address: Option<IpAddr>,
    },
    Runner {
        name: String,
        /// Whether the runner gets only one attempt. Its key is revoked when that attempt ends.
        #[serde(default)]
        once: bool,
    },
    Gateway {
        name: String,
    },
}

impl Applicant {
    /// The role that the machine asks for.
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
    /// The cluster's seal key, in hexadecimal. Only a joining server gets it. The server's id is in
    /// its certificate.
    pub seal_key: Option<String>,
}

/// Everything that a machine needs in addition to its key. This is also the response to
/// `POST /v1/renew`, whose request has no body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The machine's certificate, as PEM. A server's certificate is followed by the certificates of
    /// the CAs.
    pub chain: String,
    /// The self-signed certificate of the CA to trust from now on, as PEM.
    pub authority: String,
    /// The sequence number of that CA, which is the number of earlier rotations plus one.
    pub authority_number: u64,
    /// HOST:PORT of each server's API.
    pub servers: Vec<String>,
}

//! The commands on the CA, on join tokens and on the keys of machines. Keys and join tokens are
//! revoked in the same way as all other tokens.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};
use swell_values::{digest::Digest, ids::TokenId, principal::Role, units::Millis};

use crate::{authority::Authority, server::ServerInfo, token::JoinTerms};

/// Actions on identities. An action is rejected if the proposer's own token has been revoked in the
/// meantime.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityAction {
    /// Records the first CA, or the successor of the current one, and emits `cluster.ca-created`.
    /// Rejected if a machine that may still renew its key would no longer be able to verify
    /// servers.
    SetAuthority { authority: Box<Authority>, why: Option<String> },
    /// Records the key of a server that became a member by founding, restoring or recovering the
    /// cluster, rather than by joining. Proposed by that server.
    SetServerKey { server: u64, key: Digest },
    /// Creates a join token whose secret has this hash, and emits `token.created`.
    CreateJoinToken {
        hash: Digest,
        role: Role,
        terms: Box<JoinTerms>,
        lifetime: Millis,
        why: Option<String>,
    },
    /// Admits the machine that proved possession of `key` from the address `peer`, and consumes one
    /// use of `token`. Emits `token.created` or `server.joined`. Repeating the action changes
    /// nothing.
    Join { token: TokenId, key: Digest, applicant: Box<Applicant>, peer: IpAddr },
    /// Restarts the lifetime of a machine's key. Emits no event, because every machine renews
    /// daily.
    Renew { token: TokenId },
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

//! The commands on the CA, on join tokens and on the keys of machines. Keys and join tokens are
//! revoked in the same way as all other tokens.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{authority::Authority, messages::Applicant};
use crate::{digest::Digest, ids::TokenId, principal::Role, token::JoinTerms, units::Millis};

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

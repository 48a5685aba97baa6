//! The commands on the CA, on join tokens and on the keys of machines. Keys and join tokens are
//! revoked as all tokens are.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{authority::Authority, messages::Applicant};
use crate::{digest::Digest, ids::TokenId, principal::Role, token::JoinTerms, units::Millis};

/// Actions on identities. Rejected if the proposer's own token was revoked meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityAction {
    /// Records the first CA, or the successor of the present one: `cluster.ca-created`. Rejected if
    /// a machine that may still renew could no longer verify servers.
    SetAuthority { authority: Box<Authority>, why: Option<String> },
    /// Records the key of a server that did not join: one that was founded, restored or recovered.
    /// Proposed by that server.
    SetServerKey { server: u64, key: Digest },
    /// Creates a join token whose secret has this hash: `token.created`.
    CreateJoinToken {
        hash: Digest,
        role: Role,
        terms: Box<JoinTerms>,
        lifetime: Millis,
        why: Option<String>,
    },
    /// Lets in the machine that proved `key` from the address `peer`, for one use of `token`:
    /// `token.created` or `server.joined`. Changes nothing the second time.
    Join { token: TokenId, key: Digest, applicant: Box<Applicant>, peer: IpAddr },
    /// Begins the lifetime of a machine's key anew. Without an event, since each machine does it
    /// daily.
    Renew { token: TokenId },
}

//! Decides whether the other end of a connection on the peer port is a server of this cluster.
//!
//! The decision reads no clock and needs no leader. Servers can therefore reconnect after any
//! length of downtime, even if their state is stale or empty.

use swell_records::{identity::Claims, server::Servers, token::Denial};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    principal::Role,
};

/// Reason why a server refuses to talk to the holder of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PeerRefusal {
    #[error(
        "the certificate does not belong to this cluster; check the addresses, or join with an empty data directory"
    )]
    Foreign,
    #[error("the certificate has the role {0}, and the peer port is for servers; use the API port")]
    Role(Role),
    #[error(
        "server {server} is of generation {theirs}, not {own}: the cluster was restored or recovered; a server of the earlier generation must join again with an empty data directory"
    )]
    Generation { server: u64, theirs: u64, own: u64 },
    /// Servers of all versions recognize their removal by this sentence, so it must not change.
    #[error(
        "server {0} was removed from the cluster; it can join again with an empty data directory"
    )]
    Removed(u64),
    #[error(
        "server {0} presented a different key than it registered; if somebody else has the key \
         of the CA, the CA must be rotated"
    )]
    OtherKey(u64),
}

impl PeerRefusal {
    /// The denial reason that is recorded in the event.
    pub fn denial(self) -> Denial {
        match self {
            Self::Foreign => Denial::UnknownCertificate,
            Self::Role(_) | Self::OtherKey(_) => Denial::Forbidden,
            Self::Generation { .. } => Denial::OtherGeneration,
            Self::Removed(_) => Denial::TokenRevoked,
        }
    }
}

/// Returns the id of the server that proved possession of `key`. `is_signed` tells whether its
/// certificate was signed by the newest CA known here, or by a successor of that CA.
///
/// A member that missed a CA rotation is recognized by its key. A member that joined while this
/// server was offline is recognized by the signature.
///
/// # Errors
/// When the peer is not a server of this cluster and `generation`.
pub fn identify(
    servers: &Servers,
    generation: u64,
    claims: &Claims,
    key: Digest,
    is_signed: impl FnOnce() -> bool,
) -> Result<u64, PeerRefusal> {
    let server = claims.server().ok_or(PeerRefusal::Role(claims.role))?;
    let is_known = servers.with_key(key) == Some(server) && is_enforced(Check::KnownServerKey);
    if !is_known && !is_signed() {
        return Err(PeerRefusal::Foreign);
    }
    if claims.generation != generation {
        return Err(PeerRefusal::Generation { server, theirs: claims.generation, own: generation });
    }

    if servers
        .members
        .get(&server)
        .and_then(|member| member.key)
        .is_some_and(|recorded| recorded != key)
    {
        return Err(PeerRefusal::OtherKey(server));
    }

    if servers.is_removed(server) && is_enforced(Check::RemovedServer) {
        Err(PeerRefusal::Removed(server))
    } else {
        Ok(server)
    }
}

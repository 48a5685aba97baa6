//! Decides whom a request proves to be its sender. Knows nothing of what a role may do.

use std::net::IpAddr;

use super::{action::Denial, credential::Credential, state::Token};
use crate::{
    check::{Check, is_enforced},
    cluster::Cluster,
    digest::Digest,
    tables::{ReadTables, TablesError},
    units::Timestamp,
};

/// The hash of what a sender showed.
#[derive(Debug, Clone, Copy)]
pub enum Proof {
    /// A secret, and the address that it came from.
    Secret(Digest, IpAddr),
    Key(Digest),
}

/// The kinds of requests, which take different credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    Join,
    Renewal,
    Other,
}

/// The result of authentication.
#[derive(Debug)]
pub enum Finding {
    Valid(Token),
    Denied(Token, Denial),
    Unknown,
}

impl Proof {
    /// Finds the token and judges it. `now` is the wall clock, which decides nothing about a key.
    /// Whether a join token has ended, and whether a key has lapsed, is left to the join and the
    /// renewal.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn check<T: ReadTables>(
        self,
        tables: &T,
        usage: Usage,
        now: Timestamp,
    ) -> Result<Finding, TablesError> {
        let (Self::Secret(hash, _) | Self::Key(hash)) = self;
        // A public key is no secret.
        let is_same_kind =
            |token: &Token| matches!(self, Self::Key(_)) == (token.credential == Credential::Key);
        let Some(token) = Token::find(tables, &hash)?.filter(is_same_kind) else {
            return Ok(Finding::Unknown);
        };
        let is_remote = matches!(self, Self::Secret(_, address) if !address.is_loopback());
        let denial = match (&token.credential, usage) {
            _ if token.is_revoked && is_enforced(Check::Revocation) => Some(Denial::TokenRevoked),
            (Credential::Join { .. }, Usage::Join) | (Credential::Key, Usage::Renewal) => None,
            (Credential::Key, Usage::Other) if !is_enforced(Check::KeyUptime) => token.denial(now),
            (Credential::Key, Usage::Other) => token
                .is_outlived(Cluster::load(tables)?.clock.uptime)
                .then_some(Denial::CertificateExpired),
            (Credential::Secret, Usage::Other) if is_remote && !token.grant.role.is_person() => {
                Some(Denial::CertificateNeeded)
            }
            (Credential::Secret, Usage::Other) => token.denial(now),
            _ => Some(Denial::Forbidden),
        };
        Ok(match denial {
            None => Finding::Valid(token),
            Some(denial) => Finding::Denied(token, denial),
        })
    }
}

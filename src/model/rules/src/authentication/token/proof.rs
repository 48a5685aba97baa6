//! Authenticates a request, that is, decides who sent it. What a role may do is decided elsewhere.

use std::net::IpAddr;

use super::holder::limit_to_holder;
use swell_records::{
    cluster::Cluster,
    tables::{ReadTables, TablesError},
    token::{Credential, Denial, Token},
};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    units::Timestamp,
};

/// The hash of the credential that a sender presented.
#[derive(Debug, Clone, Copy)]
pub enum Proof {
    /// A secret, and the address that it came from.
    Secret(Digest, IpAddr),
    Key(Digest),
}

/// The kinds of requests. Each kind accepts different credentials.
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
    /// Finds the token and checks that it is valid for `usage`. `now` is the wall-clock time, which
    /// plays no part in checking a key.
    ///
    /// Two checks are left to later steps. The join checks whether a join token has expired or is
    /// used up, and the renewal checks whether a key has lapsed.
    pub fn check<T: ReadTables>(
        self,
        tables: &T,
        usage: Usage,
        now: Timestamp,
    ) -> Result<Finding, TablesError> {
        let (Self::Secret(hash, _) | Self::Key(hash)) = self;
        // A public key is not secret, so it must not be accepted in place of a token's secret.
        let is_same_kind =
            |token: &Token| matches!(self, Self::Key(_)) == (token.credential == Credential::Key);
        let Some(mut token) = Token::find(tables, &hash)?.filter(is_same_kind) else {
            return Ok(Finding::Unknown);
        };
        let has_access = limit_to_holder(tables, &mut token, now)?;
        let is_remote = matches!(self, Self::Secret(_, address) if !address.is_loopback());

        let denial = match (&token.credential, usage) {
            _ if token.is_revoked && is_enforced(Check::Revocation) => Some(Denial::TokenRevoked),
            _ if token.is_suspended => Some(Denial::TokenSuspended),
            _ if !has_access => Some(Denial::AccessEnded),
            (Credential::Join { .. }, Usage::Join) | (Credential::Key, Usage::Renewal) => None,
            (Credential::Key, Usage::Other) if !is_enforced(Check::KeyUptime) => token.denial(now),
            (Credential::Key, Usage::Other) => token
                .is_outlived(Cluster::load(tables)?.clock.uptime)
                .then_some(Denial::CertificateExpired),
            (Credential::Secret, Usage::Other) if is_remote && !token.grant.role.is_person() => {
                Some(Denial::CertificateNeeded)
            }
            (Credential::Secret | Credential::SignIn { .. }, Usage::Other) => token.denial(now),
            _ => Some(Denial::Forbidden),
        };

        Ok(match denial {
            None => Finding::Valid(token),
            Some(denial) => Finding::Denied(token, denial),
        })
    }
}

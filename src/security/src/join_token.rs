//! The text format of a join token: `SECRET.HASH@HOST:PORT,HOST:PORT`.

use std::{fmt, str::FromStr};

use swell_values::digest::Digest;

use crate::error::IdentityError;

/// Everything that a machine needs to find a cluster, verify it and be admitted. `Display` writes
/// the secret, and `Debug` does not.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub secret: String,
    /// SHA-256 of the CA's public key.
    pub authority: Digest,
    /// HOST:PORT of each server's API.
    pub servers: Vec<String>,
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}@{}", self.secret, self.authority.hex(), self.servers.join(","))
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("servers", &self.servers).finish_non_exhaustive()
    }
}

impl FromStr for JoinToken {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let (proof, servers) = text.trim().split_once('@').ok_or(IdentityError::JoinToken)?;
        let (secret, hash) = proof.split_once('.').ok_or(IdentityError::JoinToken)?;
        let authority = hash.parse().map_err(|_| IdentityError::JoinToken)?;
        let has_port = |server: &str| {
            server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        if !secret.starts_with("swell_") || !servers.split(',').all(has_port) {
            return Err(IdentityError::JoinToken);
        }

        Ok(Self {
            secret: secret.to_owned(),
            authority,
            servers: servers.split(',').map(str::to_owned).collect(),
        })
    }
}

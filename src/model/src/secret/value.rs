//! Values of secrets in the clear, which are in no record, command or log.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{ids::SecretName, rejection::Rejection};

/// The longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 64 << 10;

/// The bytes of a secret. Its `Debug` does not show them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretValue(pub Vec<u8>);

impl SecretValue {
    /// The value as an environment variable can have it: UTF-8 without a zero byte.
    pub fn as_text(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok().filter(|text| !text.contains('\0'))
    }
}

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretValue(..)")
    }
}

/// Values by the names of their secrets: those of an attempt for its runner, or those of a release
/// for an agent.
pub type AttemptSecrets = BTreeMap<String, SecretValue>;

/// Failure to open a secret. No message holds a value.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SecretError {
    /// It is missing, revoked or not for this use. Lasts until a person acts.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// State or Vault did not give it. May pass.
    #[error("failed to read secret `{name}`: {why}")]
    Unavailable { name: SecretName, why: String },
}

//! Plaintext values of secrets. They never appear in a record, a command or a log.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

/// The longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 64 << 10;

/// The header that tells an agent when the version of each delivered secret was set. It has Unix
/// milliseconds, in the order of the secrets' names and separated by commas.
pub const SET_AT_HEADER: &str = "swell-secrets-set-at";

/// The bytes of a secret. The `Debug` output does not show them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretValue(pub Vec<u8>);

impl SecretValue {
    /// The value as text, if it can be stored in an environment variable. That requires UTF-8
    /// without a zero byte.
    pub fn as_text(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok().filter(|text| !text.contains('\0'))
    }
}

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretValue(..)")
    }
}

/// Values by secret name. A runner gets these for an attempt, and an agent gets them for a release.
pub type AttemptSecrets = BTreeMap<String, SecretValue>;

//! Stored answers, so that a repeated request has its effect only once.

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    units::{Millis, Timestamp},
};

use crate::{
    command::Outcome,
    rejection::Rejection,
    tables::{Key, Record, Table, key},
};

/// Time for which the answer to a command with an idempotency key is kept.
pub const IDEMPOTENCY_KEY_AGE_MAX: Millis = Millis(24 * 3_600_000);

/// Maximum number of stored answers.
pub const IDEMPOTENCY_KEYS_MAX: u64 = 200_000;

/// The stored answer to a command with an idempotency key. A retry gets the same answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// The idempotency key.
    pub key: String,
    /// Digest of the request that used the key, if the proposer gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<Digest>,
    pub at: Timestamp,
    pub outcome: Outcome,
}

impl IdempotencyRecord {
    /// Returns the answer for a retry with `fingerprint`.
    ///
    /// # Errors
    /// [`Rejection::IdempotencyKeyReused`] if the key was used for a different request.
    pub fn replay(self, fingerprint: Option<Digest>) -> Result<Outcome, Rejection> {
        if self.fingerprint != fingerprint {
            return Err(Rejection::IdempotencyKeyReused);
        }
        Ok(Outcome { replayed: true, ..self.outcome })
    }
}

impl Record for IdempotencyRecord {
    const TABLE: Table = Table::IdempotencyKeys;

    fn key(&self) -> Key {
        key(self.key.as_str())
    }
}

/// An entry in the index of stored answers by time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKeyByTime {
    pub at: Timestamp,
    /// The idempotency key.
    pub key: String,
}

impl Record for IdempotencyKeyByTime {
    const TABLE: Table = Table::IdempotencyKeysByTime;

    fn key(&self) -> Key {
        key(self.at.0).then(self.key.as_str())
    }
}

//! The timeouts, retention periods and water marks of the embedded store.

use std::time::Duration;

use serde::Deserialize;

use super::{Result, S3Settings, StoreError};
use swell_values::{
    digest::Digest,
    units::{ByteSize, Millis},
};
use swell_wire::content::LEASE;

/// The `[content]` table in a server's configuration file. See [`EmbeddedOptions`] for the water
/// marks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContentSettings {
    pub low_water: Option<ByteSize>,
    pub high_water: Option<ByteSize>,
    /// A bucket that stores the content instead of the servers' disks.
    pub s3: Option<S3Settings>,
}

/// Options of an embedded store. The defaults are meant for production.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EmbeddedOptions {
    /// How long an object is protected from deletion after it is put or leased. This must exceed
    /// the time between a build finding an object and the cluster's state referring to it.
    pub lease: Millis,
    /// Time during which a deleted object can be restored.
    pub tombstone: Millis,
    /// Time after which an idle upload is removed.
    pub upload: Millis,
    /// Idle timeout for a sender.
    pub stall: Millis,
    /// Free space below which the oldest artifacts are deleted. By default a fifth of the disk, at
    /// most 16 GiB.
    pub low_water: Option<ByteSize>,
    /// Free space below which builds wait. By default a tenth of the disk, at most 4 GiB.
    pub high_water: Option<ByteSize>,
}

impl EmbeddedOptions {
    /// Fails if an object that was put or leased `age` ago must not be deleted yet, because `age`
    /// is shorter than the lease or than `unused_for`.
    pub(super) fn check_unused(
        &self,
        digest: Digest,
        age: Duration,
        unused_for: Millis,
    ) -> Result<()> {
        let left = self.lease.max(unused_for).as_duration().saturating_sub(age);
        if left.is_zero() {
            return Ok(());
        }
        Err(StoreError::Leased {
            digest,
            left: Millis(left.as_millis().try_into().unwrap_or(u64::MAX)),
        })
    }
}

impl Default for EmbeddedOptions {
    fn default() -> Self {
        Self {
            lease: LEASE,
            tombstone: Millis::from_secs(3600),
            upload: Millis::from_secs(24 * 3600),
            stall: Millis::from_secs(60),
            low_water: None,
            high_water: None,
        }
    }
}

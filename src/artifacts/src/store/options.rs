//! The times and water marks of the embedded store.

use std::time::Duration;

use serde::Deserialize;

use super::{Result, S3Settings, StoreError};
use swell_model::{
    content::LEASE,
    digest::Digest,
    units::{ByteSize, Millis},
};

/// The table `[content]` of a server's file. The water marks are those of [`EmbeddedOptions`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContentSettings {
    pub low_water: Option<ByteSize>,
    pub high_water: Option<ByteSize>,
    /// The bucket that takes the place of the servers' disks.
    pub s3: Option<S3Settings>,
}

/// Options of an embedded store. The defaults are meant for production.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EmbeddedOptions {
    /// Time after being put or leased during which an object is not deleted: longer than a build
    /// takes from finding it to naming it in state.
    pub lease: Millis,
    /// Time during which a deleted object can be restored.
    pub tombstone: Millis,
    /// Time after which an idle upload is removed.
    pub upload: Millis,
    /// Time that a sender may be silent.
    pub stall: Millis,
    /// Free space below which the oldest artifacts are deleted. By default a fifth of the disk, at
    /// most 16 GiB.
    pub low_water: Option<ByteSize>,
    /// Free space below which builds wait. By default a tenth of the disk, at most 4 GiB.
    pub high_water: Option<ByteSize>,
}

impl EmbeddedOptions {
    /// Refuses to delete an object that was put or leased `age` ago, if that is within its lease or
    /// `unused_for`.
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

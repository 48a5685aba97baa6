//! The reference counts of releases and artifacts.

use serde::{Deserialize, Serialize};
use swell_values::{digest::Digest, ids::ReleaseId, units::Timestamp};

use super::release_key;
use crate::tables::{Key, Record, Table, key};

/// Number of records that use a release. There is no record when the count is zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseUse {
    pub release: ReleaseId,
    /// Number of records that need the release's artifact.
    pub needed: u32,
    /// Number of records that refer to the release, including those that need its artifact.
    pub named: u32,
}

impl Record for ReleaseUse {
    const TABLE: Table = Table::ReleaseUses;

    fn key(&self) -> Key {
        release_key(&self.release)
    }
}

/// Number of releases that contain an artifact. There is no record when the count is zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArtifactUse {
    pub digest: Digest,
    /// Number of releases in state that contain the artifact.
    pub releases: u32,
    /// Number of those releases that some record needs. The artifact is not deleted while this is
    /// above zero.
    pub needed: u32,
}

impl Record for ArtifactUse {
    const TABLE: Table = Table::ArtifactUses;

    fn key(&self) -> Key {
        key(self.digest.hex().as_str())
    }
}

/// Index of artifacts that nothing needs, by the time from which they may be deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArtifactExpiry {
    pub expires_at: Timestamp,
    pub digest: Digest,
}

impl Record for ArtifactExpiry {
    const TABLE: Table = Table::ArtifactExpiries;

    fn key(&self) -> Key {
        key(self.expires_at.0).then(self.digest.hex().as_str())
    }
}

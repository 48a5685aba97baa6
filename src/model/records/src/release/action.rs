//! The commands for artifacts.

use serde::{Deserialize, Serialize};
use swell_values::{digest::Digest, units::ByteSize};

use crate::cluster::Level;

/// An artifact whose bytes are stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredArtifact {
    /// SHA-256 of the compressed archive.
    pub digest: Digest,
    /// The size of the compressed archive.
    pub size: ByteSize,
    /// The size of the unpacked files.
    pub unpacked_size: ByteSize,
    /// Digest of the manifest.
    pub manifest: Digest,
    /// The manifest that state records for the artifact, if the content store has lost that
    /// manifest. The new manifest then replaces it.
    pub lost_manifest: Option<Digest>,
    /// Digest of the artifact's signed provenance, which a server sets. `None` if the artifact was
    /// built elsewhere.
    pub provenance: Option<Digest>,
}

/// Actions on artifacts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ArtifactAction {
    /// Marks artifacts as deleted, after which their bytes are removed from the content store.
    /// Proposed by the leader when their retention has expired. Rejected while an environment could
    /// roll back to one of them. If a pipeline's retention has been extended in the meantime, its
    /// artifact stays and expires later.
    Delete { digests: Vec<Digest> },
    /// Marks artifacts as deleted regardless of retention. Used for the artifacts that a restored
    /// backup left out.
    Abandon { digests: Vec<Digest> },
    /// Records how full the content store is: `cluster.content-level-changed`. Proposed by the
    /// leader.
    RecordLevel { level: Level },
}

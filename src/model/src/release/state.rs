//! Records of artifacts and of the immutable releases that deploy them.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

use crate::change::Change;
use crate::{
    digest::Digest,
    ids::{BuildId, PipelineName, ReleaseId},
    pipeline_file::PipelineFile,
    principal::Principal,
    protection::Authors,
    repository::CommitId,
    tables::{Key, Record, Table, Tables, TablesError, key},
    units::{ByteSize, Timestamp},
};

/// The reason in the event `release.deploy-skipped` where the branch was at a later commit when a
/// build that a person requested ended.
pub const REF_MOVED: &str = "ref-moved";

/// An archive in the content store. Its manifest, another object there, lists the pieces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Artifact {
    /// SHA-256 of the compressed archive.
    pub digest: Digest,
    /// The size of the compressed archive.
    pub size: ByteSize,
    /// The size of the unpacked files.
    pub unpacked_size: ByteSize,
    /// Digest of the manifest.
    pub manifest: Digest,
    pub pipeline: PipelineName,
    pub commit: CommitId,
    /// Time at which it was first stored.
    pub created_at: Timestamp,
    /// Time until which it is kept: the longest retention of the pipelines that built it. Moves
    /// when it is reached, if the retention of `pipeline` has become longer.
    pub expires_at: Timestamp,
    /// Time at which its bytes were deleted. The record stays as long as its releases do.
    pub deleted_at: Option<Timestamp>,
}

impl Record for Artifact {
    const TABLE: Table = Table::Artifacts;
    const IS_FOLLOWED: bool = true;

    fn key(&self) -> Key {
        key(self.digest.hex().as_str())
    }

    fn change(record: Arc<Self>) -> Option<Change> {
        Some(Change::Artifact(record))
    }
}

/// Index of artifacts by the pipeline that built them first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArtifactByPipeline {
    pub pipeline: PipelineName,
    pub digest: Digest,
}

impl ArtifactByPipeline {
    pub(super) fn of(artifact: &Artifact) -> Self {
        Self { pipeline: artifact.pipeline.clone(), digest: artifact.digest }
    }
}

impl Record for ArtifactByPipeline {
    const TABLE: Table = Table::ArtifactsByPipeline;

    fn key(&self) -> Key {
        key(self.pipeline.as_str()).then(self.digest.hex().as_str())
    }
}

/// Writes an artifact and its index. `before` is the artifact as state has it.
pub(crate) fn put_artifact<T: Tables>(
    tables: &mut T,
    before: Option<&Artifact>,
    artifact: &Artifact,
) -> Result<(), TablesError> {
    let (listed_before, listed) =
        (before.map(ArtifactByPipeline::of), ArtifactByPipeline::of(artifact));
    if listed_before.as_ref() != Some(&listed) {
        if let Some(before) = listed_before {
            tables.delete::<ArtifactByPipeline>(&before.key())?;
        }
        tables.put(&listed)?;
    }
    tables.put(artifact)
}

/// Removes an artifact and its index.
pub(crate) fn delete_artifact<T: Tables>(
    tables: &mut T,
    artifact: &Artifact,
) -> Result<(), TablesError> {
    tables.delete::<ArtifactByPipeline>(&ArtifactByPipeline::of(artifact).key())?;
    tables.delete::<Artifact>(&artifact.key())
}

/// An artifact with the settings by which it runs and is rolled out, under one number. Never
/// changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub id: ReleaseId,
    /// The artifact that targets unpack.
    pub artifact: Digest,
    /// Manifest of the artifact.
    pub manifest: Digest,
    /// Signed provenance of the artifact, in the content store. None where it was built elsewhere.
    pub provenance: Option<Digest>,
    /// The build that made it.
    pub build: BuildId,
    pub commit: CommitId,
    /// The ref that led to it.
    pub git_ref: String,
    /// The pipeline file of the commit.
    pub file: PipelineFile,
    /// The person or program that requested the build.
    pub by: Principal,
    /// The people who cannot approve it.
    pub authors: Authors,
    pub created_at: Timestamp,
}

impl Release {
    /// Its own artifact, and the layers of its images.
    pub fn artifacts(&self) -> BTreeSet<Digest> {
        self.file.layers().map(|layer| layer.digest).chain([self.artifact]).collect()
    }
}

impl Record for Release {
    const TABLE: Table = Table::Releases;
    const IS_FOLLOWED: bool = true;

    fn key(&self) -> Key {
        release_key(&self.id)
    }

    fn change(record: Arc<Self>) -> Option<Change> {
        Some(Change::Release(record))
    }
}

/// The key of a release.
pub fn release_key(id: &ReleaseId) -> Key {
    key(id.pipeline.as_str()).then(id.number)
}

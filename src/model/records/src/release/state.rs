//! Records of artifacts and of the immutable releases that deploy them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_pipeline_file::PipelineFile;
use swell_values::{
    digest::Digest,
    ids::{BuildId, PipelineName, ReleaseId},
    principal::Principal,
    units::{ByteSize, Timestamp},
};

use crate::{
    protection::{Authors, Lineage},
    repository::CommitId,
    tables::{Key, Record, Table, Tables, TablesError, key},
};

/// The reason given in a `release.deploy-skipped` event when the branch pointed to another commit
/// by the time the build ended.
pub const REF_MOVED: &str = "ref-moved";

/// An archive in the content store. The artifact's manifest is a separate object there, and lists
/// the archive's pieces.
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
    /// Whether the artifact was first stored without a build, so that nobody checked `commit`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_uploaded: bool,
    /// Time at which the artifact was first stored.
    pub created_at: Timestamp,
    /// Time until which the artifact is kept, following the longest retention among the pipelines
    /// that built it. When this time is reached, it is extended if the retention of `pipeline` has
    /// grown in the meantime.
    pub expires_at: Timestamp,
    /// Time at which the artifact's bytes were deleted. The record is kept as long as the
    /// artifact's releases are.
    pub deleted_at: Option<Timestamp>,
}

impl Record for Artifact {
    const TABLE: Table = Table::Artifacts;

    fn key(&self) -> Key {
        key(self.digest.hex().as_str())
    }
}

/// Index of artifacts by the pipeline that built them first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArtifactByPipeline {
    pub pipeline: PipelineName,
    pub digest: Digest,
}

impl ArtifactByPipeline {
    /// The index entry of an artifact.
    pub fn of(artifact: &Artifact) -> Self {
        Self { pipeline: artifact.pipeline.clone(), digest: artifact.digest }
    }
}

impl Record for ArtifactByPipeline {
    const TABLE: Table = Table::ArtifactsByPipeline;

    fn key(&self) -> Key {
        key(self.pipeline.as_str()).then(self.digest.hex().as_str())
    }
}

/// Writes an artifact and its index entry. `before` is the artifact's current record in state.
pub fn put_artifact<T: Tables>(
    tables: &mut T,
    before: Option<&Artifact>,
    artifact: &Artifact,
) -> Result<(), TablesError> {
    let listed_before = before.map(ArtifactByPipeline::of);
    let listed = ArtifactByPipeline::of(artifact);
    if listed_before.as_ref() != Some(&listed) {
        if let Some(before) = listed_before {
            tables.delete::<ArtifactByPipeline>(&before.key())?;
        }
        tables.put(&listed)?;
    }
    tables.put(artifact)
}

/// Removes an artifact and its index.
pub fn delete_artifact<T: Tables>(tables: &mut T, artifact: &Artifact) -> Result<(), TablesError> {
    tables.delete::<ArtifactByPipeline>(&ArtifactByPipeline::of(artifact).key())?;
    tables.delete::<Artifact>(&artifact.key())
}

/// An artifact together with the settings for running it and rolling it out, identified by one
/// number. A release never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub id: ReleaseId,
    /// The artifact that targets unpack.
    pub artifact: Digest,
    /// Manifest of the artifact.
    pub manifest: Digest,
    /// Signed provenance of the artifact, in the content store. None if the artifact was built
    /// elsewhere.
    pub provenance: Option<Digest>,
    /// The build that created the release.
    pub build: BuildId,
    pub commit: CommitId,
    /// The ref for which the release was built.
    pub git_ref: String,
    /// The pipeline file of the commit.
    pub file: PipelineFile,
    /// The person or program that requested the build.
    pub by: Principal,
    /// The release's authors, who may not approve it.
    pub authors: Authors,
    pub created_at: Timestamp,
    /// Who uploaded the artifact, if it was built elsewhere. `commit` and `git_ref` are then only
    /// that uploader's claims.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uploaded_by: Option<Principal>,
    /// Everybody who changed `file` since the artifact was made.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reconfigured_by: Vec<Principal>,
    /// The work of earlier builds that went into the artifact.
    #[serde(default, skip_serializing_if = "Lineage::is_cold")]
    pub lineage: Lineage,
}

impl Release {
    /// What servers keep for the release: [`Self::delivered`], and the images of its accessories.
    pub fn artifacts(&self) -> BTreeSet<Digest> {
        let mut all = self.delivered();
        for image in self.file.accessory.values().filter_map(|one| one.pinned.as_ref()) {
            all.extend(image.layers.iter().map(|layer| layer.digest));
        }
        all
    }

    /// What targets fetch: the release's own artifact, and the layers of its services' images.
    pub fn delivered(&self) -> BTreeSet<Digest> {
        self.file.layers().map(|layer| layer.digest).chain([self.artifact]).collect()
    }
}

impl Record for Release {
    const TABLE: Table = Table::Releases;

    fn key(&self) -> Key {
        release_key(&self.id)
    }
}

/// The key of a release.
pub fn release_key(id: &ReleaseId) -> Key {
    key(id.pipeline.as_str()).then(id.number)
}

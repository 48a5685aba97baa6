//! The API's views of artifacts and releases.

use serde::{Deserialize, Serialize};
use swell_pipeline_file::PipelineFile;
use swell_records::{
    image::StoredImage,
    release::{Artifact, Release},
    repository::CommitId,
};
use swell_values::{
    digest::Digest,
    ids::{PipelineName, ReleaseId, RolloutId, TargetName},
    image::ImageName,
};
use utoipa::{IntoParams, ToSchema};

use super::dockerfile::BuiltImageView;
use crate::open::Open;

/// Output of a build.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ArtifactView {
    /// SHA-256 of the compressed archive.
    pub digest: String,
    /// Size of the compressed archive.
    pub size_bytes: u64,
    /// Size of the unpacked files.
    pub unpacked_bytes: u64,
    /// Digest of the manifest.
    pub manifest: String,
    /// Name of the pipeline.
    pub pipeline: String,
    /// Commit that the artifact was built from.
    pub commit: String,
    /// Whether the artifact was built elsewhere. Nobody has then verified `commit`.
    #[serde(default)]
    pub uploaded: bool,
    /// Time at which the artifact was first stored.
    pub created_at: u64,
    /// Time at which the artifact's content was deleted.
    pub deleted_at: Option<u64>,
}

impl From<Artifact> for ArtifactView {
    fn from(artifact: Artifact) -> Self {
        Self {
            digest: artifact.digest.to_string(),
            size_bytes: artifact.size.0,
            unpacked_bytes: artifact.unpacked_size.0,
            manifest: artifact.manifest.to_string(),
            pipeline: artifact.pipeline.to_string(),
            commit: artifact.commit.to_string(),
            uploaded: artifact.is_uploaded,
            created_at: artifact.created_at.0,
            deleted_at: artifact.deleted_at.map(|at| at.0),
        }
    }
}

/// Version of a pipeline that can be deployed.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ReleaseView {
    /// Id, such as `shop@12`.
    pub id: String,
    /// Name of the pipeline.
    pub pipeline: String,
    /// Number within the pipeline.
    pub number: u64,
    /// Digest of the artifact.
    pub artifact: String,
    /// Image that was built from the pipeline's Dockerfile.
    pub built_image: Option<BuiltImageView>,
    /// Images that were built for single services, by the name of the first service that runs each.
    #[serde(default)]
    pub service_images: std::collections::BTreeMap<String, BuiltImageView>,
    /// Id of the build that produced the release.
    pub build: String,
    /// Commit that the release was built from.
    pub commit: String,
    /// Git ref through which the commit was requested.
    pub git_ref: String,
    /// Who uploaded the artifact, if it was built elsewhere. `commit` and `git_ref` are then only
    /// claims.
    pub uploaded_by: Option<String>,
    /// Principal that requested the build.
    pub by: String,
    /// Time at which the release was created.
    pub created_at: u64,
    /// Pipeline file, in the form of `swell.toml`; omitted in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub file: Option<Open<PipelineFile>>,
}

impl ReleaseView {
    /// The release without its pipeline file.
    pub fn brief(release: &Release) -> Self {
        Self {
            id: release.id.to_string(),
            pipeline: release.id.pipeline.to_string(),
            number: release.id.number,
            artifact: release.artifact.to_string(),
            built_image: release.file.build.pinned.as_ref().map(BuiltImageView::of),
            service_images: BuiltImageView::of_services(&release.file.build.pinned_others),
            build: release.build.to_string(),
            commit: release.commit.to_string(),
            git_ref: release.git_ref.clone(),
            uploaded_by: release.uploaded_by.as_ref().map(|by| by.name.clone()),
            by: release.by.to_string(),
            created_at: release.created_at.0,
            file: None,
        }
    }

    /// The release with its pipeline file.
    pub fn full(release: Release) -> Self {
        Self { file: Some(Open::Known(release.file.clone())), ..Self::brief(&release) }
    }
}

/// An OCI image in which builds can run.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ImageView {
    /// Digest of the image's configuration, which is the image id.
    pub digest: String,
    /// Names that currently refer to the image.
    pub names: Vec<String>,
    /// CPU architecture, such as `amd64`.
    pub architecture: String,
    /// Number of layers.
    pub layers: usize,
    /// Stored size of the image's layers. Some layers may be shared with other images.
    pub size_bytes: u64,
    /// Time at which the image was last imported.
    pub imported_at: u64,
    /// Fields of the image's configuration that are set, and have no effect on a service.
    #[serde(default)]
    pub ignored: Vec<String>,
    /// Team for whose pipeline the servers pulled the image. It counts toward that team's limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pulled_for: Option<String>,
}

impl From<StoredImage> for ImageView {
    fn from(StoredImage { image, names, pulled_for, imported_at, .. }: StoredImage) -> Self {
        Self {
            digest: image.digest.to_string(),
            names: names.iter().map(ToString::to_string).collect(),
            architecture: image.architecture,
            layers: image.layers.len(),
            size_bytes: image.layers.iter().map(|layer| layer.size).sum(),
            imported_at: imported_at.0,
            ignored: image.ignored.into_iter().collect(),
            pulled_for: pulled_for.map(|team| team.to_string()),
        }
    }
}

/// Commit as its author describes it. None of this information is verified.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CommitView {
    /// Full id of the commit.
    pub id: String,
    /// Name of the author.
    pub author: String,
    /// First line of the commit message, truncated to 200 columns.
    pub subject: String,
    /// Time at which the commit was authored.
    pub at: u64,
}

/// Commits of a pipeline's repository.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CommitsView {
    /// The commits. For the range between two releases, they are sorted newest first.
    pub commits: Vec<CommitView>,
    /// Whether older commits were left out.
    pub more: bool,
    /// Why the commits between two releases cannot be listed. Null if they can.
    pub unavailable: Option<String>,
    /// Why the list may not describe what the two releases contain. Null if both were built here.
    pub warning: Option<String>,
}

/// Origin of an imported artifact.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ImportQuery {
    /// Commit that the artifact was built from.
    #[param(value_type = String)]
    pub commit: CommitId,
    /// Full name of the commit's ref, such as `refs/heads/main`. The release is deployed if `auto`
    /// or `auto_tags` in the pipeline file names it.
    #[serde(rename = "ref", default = "head")]
    pub git_ref: String,
    /// Size in bytes of the pipeline file at the start of the body. The archive follows it.
    pub file_bytes: usize,
    /// Whether the archive is an image, in the OCI layout or from `docker save`. Only the new
    /// release gets the image, in the place of the one that its pipeline file builds or names.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_image: bool,
    /// An image in an allowed registry, to pull instead of reading an archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub pull: Option<swell_values::image::ImageName>,
    /// CPU architecture of the image, such as `arm64`. Default: the server's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
    /// Makes the release without deploying it automatically.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_auto: bool,
}

fn head() -> String {
    "HEAD".to_owned()
}

/// Filters of a list of artifacts.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ArtifactFilter {
    /// Returns only artifacts of this pipeline.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Returns only artifacts whose digest begins with this prefix of at most 63 hexadecimal
    /// digits.
    pub prefix: Option<String>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of items, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

/// The target on whose behalf a regional cache downloads. Other clients omit these parameters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Reader {
    /// For regional caches only: the name of the target that requested the artifact from the cache.
    #[param(value_type = Option<String>)]
    pub target: Option<TargetName>,
    /// For regional caches only: the hash of the key with which this target authenticated to the
    /// cache.
    #[param(value_type = Option<String>)]
    pub peer_key: Option<Digest>,
}

/// The failure whose output a blob is. Only administrators may leave both parameters out.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BlobQuery {
    /// Id of the rollout that lists the failure.
    #[param(value_type = Option<String>)]
    pub rollout: Option<RolloutId>,
    /// Name of the target that reports the failure now.
    #[param(value_type = Option<String>)]
    pub target: Option<TargetName>,
}

/// A stored blob.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BlobView {
    /// Digest, for `/v1/blobs/{digest}`.
    pub digest: String,
    /// Size in bytes.
    pub size_bytes: u64,
}

/// Commits to describe: either `ids`, or `from` and `to`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CommitQuery {
    /// Up to 50 full ids, separated by commas. Commits that cannot be read are left out.
    pub ids: Option<String>,
    /// Release at which the range begins. Its commits are left out.
    #[param(value_type = Option<String>)]
    pub from: Option<ReleaseId>,
    /// Release at which the range ends. Up to 100 of its commits that `from` lacks are listed.
    #[param(value_type = Option<String>)]
    pub to: Option<ReleaseId>,
}

/// Selects an image, and sets its name in the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ImageQuery {
    /// Name to use for `image` in pipeline files. Default: the image's name in the archive or the
    /// registry.
    #[param(value_type = Option<String>)]
    pub image: Option<ImageName>,
    /// CPU architecture, such as `arm64`. Default: the server's architecture.
    pub architecture: Option<String>,
}

/// Filters of a list of releases.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReleaseFilter {
    /// Returns only releases of this pipeline.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of items, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

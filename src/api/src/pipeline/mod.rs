//! The API's views of pipelines and hosted repositories.

pub mod forge;
pub mod scheduling;
pub mod skipped_push;
pub mod source_access;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_records::{
    pipeline::{GitLogin, Pipeline, Source},
    repository::{Ref, Repository},
    trigger::Trigger,
};
use swell_values::{
    ids::{PipelineName, RepositoryName, SecretName, TeamName},
    units::Millis,
};
use utoipa::ToSchema;

use self::{
    scheduling::{EditScheduling, SchedulingView},
    skipped_push::SkippedPushView,
    source_access::GitLoginView,
};
use crate::open::Open;

/// Repository that a pipeline's commits come from.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SourceView {
    /// Name of a hosted repository.
    Hosted(String),
    /// URL of an external git repository.
    Remote(String),
}

/// Repository that is built and deployed.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PipelineView {
    /// Name of the pipeline.
    pub name: String,
    /// Team that owns it.
    #[serde(default)]
    pub team: String,
    /// Repository that the pipeline's commits come from.
    #[schema(value_type = SourceView)]
    pub source: Open<SourceView>,
    /// Deploy keys and tokens for the source repository and its submodules.
    #[serde(deserialize_with = "crate::tolerant::read::<GitLoginView, _, _>")]
    pub logins: Vec<GitLoginView>,
    /// Hosted repositories that the pipeline may use as submodules.
    pub submodule_repos: Vec<String>,
    /// Path of the pipeline file in the repository.
    pub file: String,
    /// Maximum number of the pipeline's builds that run at once.
    pub concurrency: u32,
    /// Whether a newer push replaces a queued build of the same ref.
    pub supersede: bool,
    /// Priority, runners and schedule of the pipeline's builds.
    pub scheduling: SchedulingView,
    /// Number of newest releases whose artifacts are kept.
    pub retention_releases: u32,
    /// Artifacts younger than this are kept.
    pub retention_age_ms: u64,
    /// Time after which finished builds, rollouts and releases move to the archive.
    pub retention_history_ms: u64,
    /// Id of the newest release.
    pub newest_release: Option<String>,
    /// Branches whose last push started no build. The default branch and the first 100 branches by
    /// name are checked, and the newest five results are listed. Empty in lists.
    pub skipped_pushes: Vec<SkippedPushView>,
    /// Why the leader keeps failing at this pipeline's background work, such as its scheduled
    /// builds. Null in lists.
    pub failure: Option<String>,
    /// Time at which the pipeline was created.
    pub created_at: u64,
    /// Revision, also sent as `ETag`.
    pub revision: u64,
}

impl From<Pipeline> for PipelineView {
    fn from(pipeline: Pipeline) -> Self {
        Self {
            scheduling: SchedulingView::of(&pipeline),
            newest_release: pipeline.newest_release().map(|id| id.to_string()),
            name: pipeline.name.to_string(),
            team: TeamName::default().to_string(),
            source: Open::Known(match pipeline.source {
                Source::Hosted(name) => SourceView::Hosted(name.to_string()),
                Source::Remote(url) => SourceView::Remote(url),
            }),
            logins: pipeline.access.logins.into_iter().map(Into::into).collect(),
            submodule_repos: pipeline
                .access
                .submodule_repositories
                .iter()
                .map(ToString::to_string)
                .collect(),
            skipped_pushes: Vec::new(),
            failure: None,
            file: pipeline.file,
            concurrency: pipeline.concurrency,
            supersede: pipeline.supersede,
            retention_releases: pipeline.retention.releases,
            retention_age_ms: pipeline.retention.age.0,
            retention_history_ms: pipeline.retention.history.0,
            created_at: pipeline.created_at.0,
            revision: pipeline.revision,
        }
    }
}

/// Ref of a hosted repository.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RefView {
    /// Full name, such as `refs/heads/main`.
    pub name: String,
    /// Commit that the ref points to.
    pub commit: String,
    /// Time at which the ref last changed.
    pub moved_at: u64,
    /// Principal that last changed the ref.
    pub moved_by: String,
}

/// Hosted git repository.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RepositoryView {
    /// Name of the repository.
    pub name: String,
    /// Team that owns it.
    #[serde(default)]
    pub team: String,
    /// URL path on this server that git pushes to and fetches from.
    pub path: String,
    /// Name of the branch that a clone checks out.
    pub default_branch: String,
    /// Names and patterns of the branches that cannot be force-pushed or deleted.
    pub protected: Vec<String>,
    /// Time at which the repository was created.
    pub created_at: u64,
    /// Number of branches and tags.
    pub ref_count: u32,
    /// The first 1,000 refs by name; empty in lists.
    pub refs: Vec<RefView>,
}

impl RepositoryView {
    /// The repository with these refs.
    pub fn new(repository: Repository, refs: Vec<Ref>) -> Self {
        let refs = refs
            .into_iter()
            .map(|r| RefView {
                name: r.name,
                commit: r.commit.to_string(),
                moved_at: r.moved_at.0,
                moved_by: r.moved_by.to_string(),
            })
            .collect();

        Self {
            path: format!("/git/{}", repository.name),
            name: repository.name.to_string(),
            team: TeamName::default().to_string(),
            default_branch: repository.default_branch,
            created_at: repository.created_at.0,
            protected: repository.protected.into_iter().collect(),
            ref_count: repository.ref_count,
            refs,
        }
    }
}

/// How a pipeline detects pushes.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TriggerView {
    /// Whether pushes are built. Always true for a hosted repository.
    pub builds_pushes: bool,
    /// Name of the forge that hosts the repository.
    pub forge: Option<String>,
    /// Maximum time between two polls of the repository.
    pub poll_ms: Option<u64>,
    /// Name of the secret that signs webhook deliveries to `/hooks/PROVIDER/PIPELINE`.
    pub hook_secret: Option<String>,
    /// Whether pull requests from forks are built.
    pub forks: bool,
    /// Full name of the repository's default branch, once it is known.
    pub default_ref: Option<String>,
    /// Time of the last webhook delivery that reported a change.
    pub delivered_at: Option<u64>,
    /// Why the last poll of the repository failed.
    pub poll_failure: Option<String>,
    /// Why the forge did not accept the last commit status.
    pub status_failure: Option<String>,
}

impl From<Trigger> for TriggerView {
    fn from(trigger: Trigger) -> Self {
        Self {
            builds_pushes: true,
            poll_ms: Some(trigger.poll().0),
            forge: trigger.forge.map(|(name, _)| name.to_string()),
            hook_secret: trigger.settings.hook_secret.map(|name| name.to_string()),
            forks: trigger.settings.forks,
            default_ref: trigger.default_ref,
            delivered_at: trigger.delivered_at.map(|at| at.0),
            poll_failure: trigger.poll_failure,
            status_failure: trigger.status_failure,
        }
    }
}

/// New settings of a pipeline. Omitted fields stay unchanged.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EditPipeline {
    /// Repository that the pipeline's commits come from. Requires an admin.
    #[schema(value_type = Option<SourceView>)]
    pub source: Option<Source>,
    /// Login to add. It replaces any login with the same address. Requires an admin.
    #[schema(value_type = Option<GitLoginView>)]
    pub login: Option<GitLogin>,
    /// Address whose login is removed. Requires an admin.
    pub logout: Option<String>,
    /// Hosted repositories that the pipeline may use as submodules. Requires an admin.
    #[schema(value_type = Option<Vec<String>>)]
    pub submodule_repos: Option<BTreeSet<RepositoryName>>,
    /// Path of the pipeline file in the repository. Requires an admin.
    pub file: Option<String>,
    /// Number of its builds that may run at once.
    pub concurrency: Option<u32>,
    /// Whether a newer push replaces a queued build of the same ref.
    pub supersede: Option<bool>,
    /// Scheduling of the pipeline's builds: their order, runners and times.
    pub scheduling: Option<EditScheduling>,
    /// Number of newest releases whose artifacts are kept.
    pub retention_releases: Option<u32>,
    /// Age up to which artifacts are kept, such as `30d`.
    #[schema(value_type = Option<String>)]
    pub retention_age: Option<Millis>,
    /// Time after their end at which builds, rollouts and releases are archived. A shorter time
    /// applies only to those that end from now on.
    #[schema(value_type = Option<String>)]
    pub retention_history: Option<Millis>,
}

/// New settings of a hosted repository.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EditRepository {
    /// Name of the branch that a clone checks out.
    pub default_branch: String,
}

/// A pipeline to create.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreatePipeline {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub name: PipelineName,
    /// Team that owns it. Default: that of its hosted repository, or the caller's only team.
    #[schema(value_type = Option<String>)]
    pub team: Option<TeamName>,
    /// Repository that its commits come from.
    #[schema(value_type = SourceView)]
    pub source: Source,
    /// Path of the pipeline file in the repository. Default: `swell.toml`.
    #[serde(default = "file")]
    pub file: String,
    /// Number of its builds that may run at once. Default: 1.
    #[serde(default = "concurrency")]
    pub concurrency: u32,
    /// Whether a newer push replaces a queued build of the same ref. Default: true.
    #[serde(default = "supersede")]
    pub supersede: bool,
    /// Number of newest releases whose artifacts are kept. Default: 10.
    pub retention_releases: Option<u32>,
    /// Age up to which artifacts are kept, such as `30d`.
    #[schema(value_type = Option<String>)]
    pub retention_age: Option<Millis>,
    /// Time after their end at which builds, rollouts and releases are archived, and build logs are
    /// deleted. Archived records can still be read. Default: `30d`.
    #[schema(value_type = Option<String>)]
    pub retention_history: Option<Millis>,
}

fn file() -> String {
    "swell.toml".to_owned()
}

fn concurrency() -> u32 {
    1
}

fn supersede() -> bool {
    true
}

/// Branches whose protection changes.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BranchPattern {
    /// Name of a branch, such as `main`, or a prefix followed by `*`, such as `release/*`.
    #[schema(min_length = 1, max_length = 239)]
    pub branch: String,
}

/// A hosted repository to create.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRepository {
    /// Name of the repository.
    #[schema(value_type = String)]
    pub name: RepositoryName,
    /// Team that owns it. Default: the caller's only team.
    #[schema(value_type = Option<String>)]
    pub team: Option<TeamName>,
    /// Default branch. Default: `main`.
    #[serde(default = "main_branch")]
    pub default_branch: String,
}

fn main_branch() -> String {
    "main".to_owned()
}

/// All settings of a trigger. Without any settings, a pipeline follows its repository only if that
/// repository is on a registered forge.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetTrigger {
    /// Interval at which the repository is polled, from `5s` to `1d`. Default: `10m`.
    #[schema(value_type = Option<String>)]
    pub poll: Option<Millis>,
    /// Name of the secret that signs deliveries to `/hooks/PROVIDER/PIPELINE`.
    #[schema(value_type = Option<String>)]
    pub hook_secret: Option<SecretName>,
    /// Whether pull requests from forks are built. Such builds get no secrets, write no caches, and
    /// make no release. Only an admin can turn this on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forks: bool,
}

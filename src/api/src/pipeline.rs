//! The API's views of pipelines and hosted repositories.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::scheduling::SchedulingView;
use super::skipped_push::SkippedPushView;
use super::source_access::GitLoginView;
use swell_model::{
    pipeline::{Pipeline, Source},
    repository::{Ref, Repository},
    trigger::Trigger,
};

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
    /// Repository that the pipeline's commits come from.
    pub source: SourceView,
    /// Deploy keys and tokens for the source repository and its submodules.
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
            source: match pipeline.source {
                Source::Hosted(name) => SourceView::Hosted(name.to_string()),
                Source::Remote(url) => SourceView::Remote(url),
            },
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

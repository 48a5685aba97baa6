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
    /// Address of any other git repository.
    Remote(String),
}

/// Repository that is built and deployed.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PipelineView {
    /// Name of the pipeline.
    pub name: String,
    /// Repository that its commits come from.
    pub source: SourceView,
    /// Deploy keys and tokens for its source and its submodules.
    pub logins: Vec<GitLoginView>,
    /// Hosted repositories that may be its submodules.
    pub submodule_repos: Vec<String>,
    /// Path of the pipeline file in the repository.
    pub file: String,
    /// Number of its builds that may run at once.
    pub concurrency: u32,
    /// Whether a newer push replaces a queued build of the same ref.
    pub supersede: bool,
    /// Order, runners and times of its builds.
    pub scheduling: SchedulingView,
    /// Number of newest releases whose artifacts are kept.
    pub retention_releases: u32,
    /// Age up to which artifacts are kept.
    pub retention_age_ms: u64,
    /// How long builds, rollouts and releases stay in state after their end.
    pub retention_history_ms: u64,
    /// Id of the newest release.
    pub newest_release: Option<String>,
    /// Branches whose last push led to no build: the newest five among the default branch and the
    /// first 100 by name. Empty in lists.
    pub skipped_pushes: Vec<SkippedPushView>,
    /// Reason why the leading server keeps failing at its work, such as its scheduled builds. Null
    /// in lists.
    pub failure: Option<String>,
    /// Time of its creation.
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
    /// Commit that it points to.
    pub commit: String,
    /// Time of its last change.
    pub moved_at: u64,
    /// Principal that changed it last.
    pub moved_by: String,
}

/// Hosted git repository.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RepositoryView {
    /// Name of the repository.
    pub name: String,
    /// Path on this server that git pushes to and fetches from.
    pub path: String,
    /// Name of the branch that a clone checks out.
    pub default_branch: String,
    /// Names and patterns of the branches that cannot be force-pushed or deleted.
    pub protected: Vec<String>,
    /// Time of its creation.
    pub created_at: u64,
    /// Number of its branches and tags.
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

/// The way in which a pipeline learns of pushes.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TriggerView {
    /// Whether pushes are built. Always true for a hosted repository.
    pub builds_pushes: bool,
    /// Name of the forge that has its repository.
    pub forge: Option<String>,
    /// Longest time between two comparisons with the repository.
    pub poll_ms: Option<u64>,
    /// Name of the secret that signs deliveries to `/hooks/PROVIDER/PIPELINE`.
    pub hook_secret: Option<String>,
    /// Whether pull requests of forks are built.
    pub forks: bool,
    /// Full name of the repository's default branch, once it is known.
    pub default_ref: Option<String>,
    /// Time of the last delivery that had news.
    pub delivered_at: Option<u64>,
    /// Reason why the repository could not be read last time.
    pub poll_failure: Option<String>,
    /// Reason why the last commit status was not taken.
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

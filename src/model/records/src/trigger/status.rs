//! Commit statuses that have yet to be sent to forges. The command that changes a build also queues
//! its status, so that no status is lost.

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{BuildId, PipelineName},
    units::{Millis, Timestamp},
};

use super::{Forge, Trigger, default_ref};
use crate::{
    build::{Build, BuildByCommit, BuildState, Cause},
    pipeline::Pipeline,
    repository::CommitId,
    tables::{Key, ReadTables, Record, Table, Tables, TablesError, key},
};

/// Age at which a status that the forge has not accepted is abandoned.
const AGE_MAX: Millis = Millis::from_secs(86_400);

/// Build states, reduced to those that forges distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitState {
    Pending,
    Running,
    Success,
    Failure,
    /// The build ended without showing whether the commit is good or bad.
    Stopped,
}

impl From<BuildState> for CommitState {
    fn from(state: BuildState) -> Self {
        match state {
            BuildState::Queued => Self::Pending,
            BuildState::ReadyToDeploy | BuildState::Passed => Self::Success,
            BuildState::Canceled | BuildState::Superseded | BuildState::Exhausted => Self::Stopped,
            _ if state.is_running() => Self::Running,
            _ => Self::Failure,
        }
    }
}

/// The newest status of a commit. The record is kept until the forge has accepted the status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingStatus {
    pub pipeline: PipelineName,
    pub commit: CommitId,
    pub git_ref: String,
    pub build: BuildId,
    pub state: BuildState,
    pub at: Timestamp,
}

impl PendingStatus {
    /// Whether the status is too old to be retried.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        now.since(self.at) > AGE_MAX
    }
}

impl Record for PendingStatus {
    const TABLE: Table = Table::PendingStatuses;

    fn key(&self) -> Key {
        key(self.pipeline.as_str()).then(self.commit.as_str())
    }
}

/// The reason why a forge did not accept a status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusFailure {
    /// A one-sentence description that contains no secret.
    pub why: String,
    /// Whether the same status would be refused again.
    pub is_final: bool,
}

/// Sends commit statuses to forges.
pub trait StatusSender: Send + Sync {
    /// Makes one attempt to send the status, with a timeout.
    fn send<'s>(
        &'s self,
        forge: &'s Forge,
        repository: &'s str,
        status: &'s PendingStatus,
    ) -> BoxFuture<'s, Result<(), StatusFailure>>;
}

/// Reads the forge that gets the statuses of `pipeline`, with the name of the repository there.
///
/// # Errors
/// When state cannot be read.
pub fn destination<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Option<(Forge, String)>, TablesError> {
    let trigger: Option<Trigger> = tables.get(&key(pipeline.as_str()))?;
    let Some((name, repository)) = trigger.and_then(|trigger| trigger.forge) else {
        return Ok(None);
    };
    Ok(tables
        .get::<Forge>(&key(name.as_str()))?
        .filter(|forge| forge.token_secret.is_some())
        .map(|forge| (forge, repository)))
}

/// Queues the commit status for a build that changed. An imported artifact gets no status, because
/// its commit was not tested here.
pub fn queue<T: Tables>(
    tables: &mut T,
    before: Option<&Build>,
    build: &Build,
    at: Timestamp,
) -> Result<(), TablesError> {
    let is_news = before
        .is_none_or(|before| CommitState::from(before.state) != CommitState::from(build.state));
    if !is_news
        || !matches!(build.cause, Cause::Push | Cause::Manual)
        || destination(tables, &build.pipeline)?.is_none()
    {
        return Ok(());
    }

    // A forge has one status for each commit. Once the default branch has a build of the commit,
    // pushes to other refs must not overwrite its status. A build that a person requests may, so
    // that building a commit again clears its failure.
    if build.cause == Cause::Push
        && let Some(pipeline) = tables.get::<Pipeline>(&key(build.pipeline.as_str()))?
        && let Some(default) =
            default_ref(tables, &pipeline)?.filter(|default| *default != build.git_ref)
        && tables
            .get::<BuildByCommit>(&BuildByCommit::key_of(&build.pipeline, &build.commit, &default))?
            .is_some()
    {
        return Ok(());
    }

    // An older build may end after a newer build of the same commit, and must not overwrite that
    // build's status. The exception is a newer import: it sends no status, so the older build must
    // still report its own end.
    let newest: Option<BuildByCommit> =
        tables.get(&BuildByCommit::key_of(&build.pipeline, &build.commit, &build.git_ref))?;
    if let Some(newest) = newest.filter(|newest| newest.build != build.id)
        && tables
            .get::<Build>(&key(newest.build.0))?
            .is_none_or(|newest| newest.cause != Cause::Import)
    {
        return Ok(());
    }

    let pipeline = build.pipeline.clone();
    let commit = build.commit.clone();
    let git_ref = build.git_ref.clone();
    tables.put(&PendingStatus {
        pipeline,
        commit,
        git_ref,
        build: build.id,
        state: build.state,
        at,
    })
}

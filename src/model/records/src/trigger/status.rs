//! Commit statuses that have yet to be sent to forges. The command that changes a build also queues
//! its status, so that no status is lost.

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{BuildId, PipelineName},
    units::{Millis, Timestamp},
};

use super::{Forge, Trigger};
use crate::{
    build::BuildState,
    repository::CommitId,
    tables::{Key, ReadTables, Record, Table, TablesError, key},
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

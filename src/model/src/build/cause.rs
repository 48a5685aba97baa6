//! The reasons for which a commit is built.

use serde::{Deserialize, Serialize};

use crate::{
    digest::Digest,
    ids::{BuildId, RunnerName},
    units::Timestamp,
};

/// Cause of a build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// A push moved a ref.
    Push,
    /// A person or program requested it.
    Manual,
    /// An artifact that was built elsewhere was imported.
    Import,
    /// This time of the pipeline's cron expression has come; none for a retry. The build makes a
    /// release and deploys it nowhere.
    Schedule(Option<Timestamp>),
    /// A person wants to know whether an artifact can be reproduced. The build makes no release.
    Verify(Box<Verification>),
}

impl Cause {
    /// The cause of a retry, which deploys no more than the build that failed would have.
    pub(crate) fn of_retry(&self) -> Self {
        match self {
            Self::Schedule(_) => Self::Schedule(None),
            Self::Verify(_) => self.clone(),
            Self::Push | Self::Manual | Self::Import => Self::Manual,
        }
    }

    /// Whether the build only repeats a commit: it stands in for the build of no push, and no push
    /// supersedes it.
    pub fn is_repetition(&self) -> bool {
        matches!(self, Self::Schedule(_) | Self::Verify(_))
    }
}

/// The result of an earlier build, which a second one is to reproduce.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    pub build: BuildId,
    pub artifact: Digest,
    /// The runner that made the artifact. None for one that was imported.
    pub runner: Option<RunnerName>,
}

//! The reasons for which a commit is built.

use serde::{Deserialize, Serialize};
use swell_values::{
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
    /// The pipeline's cron expression was due at this time. A retry has no time. The build creates
    /// a release but does not deploy it.
    Schedule(Option<Timestamp>),
    /// A person wants to know whether an artifact can be reproduced. The build makes no release.
    Verify(Box<Verification>),
}

impl Cause {
    /// The cause to give a retry, chosen so that the retry deploys no more than the failed build
    /// would have.
    pub fn of_retry(&self) -> Self {
        match self {
            Self::Schedule(_) => Self::Schedule(None),
            Self::Verify(_) => self.clone(),
            Self::Push | Self::Manual | Self::Import => Self::Manual,
        }
    }

    /// Whether the build only rebuilds a commit. Such a build never replaces the build of a push,
    /// and no push supersedes it.
    pub fn is_repetition(&self) -> bool {
        matches!(self, Self::Schedule(_) | Self::Verify(_))
    }
}

/// The result of an earlier build that a verification build must reproduce.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    pub build: BuildId,
    pub artifact: Digest,
    /// The runner that built the artifact. None if the artifact was imported.
    pub runner: Option<RunnerName>,
}

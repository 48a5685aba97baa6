//! The reasons why a clone proves nothing. None of them speaks against a release or a backup.

use std::fmt;

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{ServiceName, TargetName},
    principal::Principal,
    text::{TEXT_BYTES_MAX, cut},
    units::{ByteSize, Millis},
};

/// Why something was not tried on a clone, or why its failure there does not count. Its text
/// follows the word "because".
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    #[error("the database is not kept by Groundswell")]
    DataElsewhere,
    #[error("the data has no fresh snapshot")]
    NoSnapshot,
    #[error("the data has {size}, and a clone may have {most}")]
    TooMuchData { size: ByteSize, most: ByteSize },
    #[error("no target of the application is free for a clone")]
    NoTarget,
    #[error("a target of the environment has not been upgraded")]
    NotUpgraded,
    #[error("{0} cannot isolate a clone")]
    NoIsolation(TargetName),
    #[error("{0} has too little memory for a clone")]
    NoMemory(TargetName),
    #[error("{0} has too little disk space for a clone")]
    NoDisk(TargetName),
    #[error("{0} was lost")]
    TargetLost(TargetName),
    #[error("it took longer than {0}")]
    TimeLimit(Millis),
    #[error("{0} failed after it had tried to reach something outside the clone")]
    Outside(Part),
    #[error("{0} was killed")]
    Killed(Part),
    #[error("a process failed that may need what {0} grants to the real one")]
    NoGrants(TargetName),
    #[error("a process failed that may need files of which the clone has no copy")]
    EmptyVolume,
    #[error("the migration collided with the replayed requests")]
    Collision,
    #[error("service {0} of the running release does not start in a clone")]
    NoBaseline(ServiceName),
    #[error("no gateway has recorded a request that the clone answers")]
    NoRequests,
    #[error("the application is failing, and the fix must not wait")]
    Outage,
    #[error("no release runs yet, or the cluster does not know which")]
    NothingRuns,
    #[error("the release has no migration that still has to run")]
    NoMigration,
    #[error("the data or the running release changed meanwhile")]
    Outdated,
    #[error("{} skipped it: {why}", .by.name)]
    Skipped { by: Principal, why: String },
    #[error("the clone could not be made: {0}")]
    Other(String),
}

impl Obstacle {
    /// This obstacle as far as a target is believed. It cannot speak for a person.
    pub fn as_reported(&self) -> Self {
        let text = |text: &str| cut(text, TEXT_BYTES_MAX);
        match self {
            Self::Skipped { why, .. } | Self::Other(why) => Self::Other(text(why)),
            Self::Outside(Part::Route(route)) | Self::Killed(Part::Route(route)) => {
                Self::Outside(Part::Route(text(route)))
            }
            other => other.clone(),
        }
    }
}

/// Something that runs in a clone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    Migration,
    Service(ServiceName),
    /// A request for this route.
    Route(String),
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Migration => f.write_str("the migration"),
            Self::Service(name) => write!(f, "service {name}"),
            Self::Route(route) => write!(f, "a request for {route}"),
        }
    }
}

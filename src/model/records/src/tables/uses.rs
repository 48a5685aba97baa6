//! What a record keeps alive, and when it can leave state.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{BuildId, PipelineName, ReleaseId, RolloutId},
    units::Timestamp,
};

/// A record that can leave state for the archive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Archivable {
    Build(BuildId),
    Rollout(RolloutId),
    Release(ReleaseId),
}

impl fmt::Display for Archivable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Archivable::Build(id) => id.fmt(f),
            Archivable::Rollout(id) => id.fmt(f),
            Archivable::Release(id) => id.fmt(f),
        }
    }
}

/// The releases that a record uses, and whether the record has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Uses {
    /// Releases whose artifacts must be kept.
    pub needed: BTreeSet<ReleaseId>,
    /// Further releases whose records must be kept, but not their artifacts.
    pub named: BTreeSet<ReleaseId>,
    /// Set once the record has ended and can be archived. Holds the record's identity, its pipeline
    /// and its end time.
    pub ended: Option<(Archivable, PipelineName, Timestamp)>,
}

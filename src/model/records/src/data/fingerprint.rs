//! Fingerprints of a volume before and after a migration, which show what the migration did.

use serde::{Deserialize, Serialize};
use swell_values::{digest::Digest, ids::TaskId, units::Timestamp};

/// Digests of the PostgreSQL and SQLite databases in a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// Of their schemas. None if the volume has no such database.
    pub schema: Option<Digest>,
    /// Of the tables in which migration tools list the steps that they have applied. None if there
    /// is no such table.
    pub applied: Option<Digest>,
    /// Changes with any write to the volume. None if that could not be found out cheaply.
    pub contents: Option<Digest>,
}

impl Fingerprint {
    /// Whether the schema, or the list of applied steps, is another one in `later`.
    pub fn is_migrated_in(&self, later: &Self) -> bool {
        self.schema != later.schema || self.applied != later.applied
    }

    /// Whether nothing at all was written before `later` was taken.
    pub fn is_untouched_in(&self, later: &Self) -> bool {
        self.contents.is_some() && self.contents == later.contents
    }
}

/// The fingerprints of a volume around its latest deploy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    pub before: Fingerprint,
    /// The job that reported `before`.
    pub job: u64,
    /// When it did so.
    pub at: Timestamp,
    /// The migration whose command has ended since.
    pub run: Option<TaskId>,
    pub after: Option<Fingerprint>,
}

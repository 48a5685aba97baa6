//! A snapshot of a volume, and the WAL that continues it. The record names encrypted objects in the
//! content store, whose format is in the crate `snapshots`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::{
    digest::Digest,
    ids::{ReleaseId, RolloutId, TargetName, TaskId},
    secret::SecretId,
    units::{Millis, Timestamp},
};
use utoipa::ToSchema;

/// A copy of all directories of a volume at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Grows within its volume, with gaps.
    pub number: u64,
    /// The moment that it shows, by the servers' clock.
    pub at: Timestamp,
    pub cause: Cause,
    pub method: Method,
    /// The object that lists the chunks of its stream.
    pub root: Digest,
    /// The length of that stream, before compression.
    pub bytes: u64,
    /// For how long the service was frozen.
    pub pause: Millis,
    pub directories: BTreeSet<String>,
    pub target: TargetName,
    /// The release that used the data. For an accessory, it holds the definition.
    pub release: Option<ReleaseId>,
    /// The application's release at that moment, which fits the schema.
    pub application: Option<ReleaseId>,
    /// The versions of the secrets that `release` ran with.
    pub secrets: BTreeMap<SecretId, u32>,
    /// The application's migrations that an earlier restore had undone.
    pub undone_migrations: Vec<TaskId>,
    pub wal: Option<Wal>,
    /// The latest moment of it that was read back from the destination.
    pub safe_until: Option<Timestamp>,
    /// Why it cannot be restored.
    pub damage: Option<String>,
}

impl Snapshot {
    /// The latest moment that it can bring back.
    pub fn until(&self) -> Timestamp {
        self.wal.as_ref().map_or(self.at, |wal| wal.until.max(self.at))
    }
}

/// Why a snapshot was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The first start, or the schedule.
    Schedule,
    Request,
    /// Before a migration, an in-place release, or a change of an accessory.
    Deploy(RolloutId),
    /// It keeps the data that a restore replaced.
    Restore,
    Move,
    Import,
}

/// How a snapshot was made consistent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Method {
    /// The files, while the processes that use them were frozen.
    Frozen,
    /// The files, while nothing used them.
    Stopped,
    /// A base backup of PostgreSQL.
    BaseBackup,
    /// The output of the service's `backup.command`.
    Dump,
}

/// PostgreSQL's write-ahead log from the start of a base backup on, without a gap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wal {
    /// The object that lists its pieces. None before the first piece.
    pub head: Option<Digest>,
    /// The position (LSN) at which the next piece begins.
    pub end: u64,
    /// It has every transaction that was committed before this moment.
    pub until: Timestamp,
    /// Whether the volume's target still adds to it.
    pub is_open: bool,
    /// Oldest first.
    pub marks: Vec<Mark>,
}

/// A restore point in the WAL, which stands for a snapshot before a deploy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub rollout: RolloutId,
    pub at: Timestamp,
    /// The position (LSN) that the agent reported. None if it was busy, so that the time counts.
    pub position: Option<u64>,
    /// The application's release before that deploy.
    pub application: Option<ReleaseId>,
}

/// How much of a snapshot's WAL a restore replays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Until {
    /// No more than the snapshot needs to be consistent.
    Snapshot,
    /// The transactions that were committed up to this moment.
    Time(Timestamp),
    /// Up to the position of a [`Mark`].
    Position(u64),
    End,
}

/// The moment that a person wants back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Moment {
    Newest,
    /// This time, or else the nearest one before it.
    At(Timestamp),
    Before(RolloutId),
    Snapshot(u64),
    /// The data that the last restore replaced.
    Undo,
}

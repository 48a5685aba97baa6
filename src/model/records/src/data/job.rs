//! The work that an agent does on a volume, and its reports. Every job is safe to repeat.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    units::{Millis, Timestamp},
};

use super::{
    fingerprint::Fingerprint,
    snapshot::{Cause, Method, Snapshot, Until},
};

/// One piece of work for one target. A volume has at most one at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub number: u64,
    pub target: u32,
    pub since: Timestamp,
    pub work: Work,
}

/// What a job does. Each variant names the report that ends it, besides [`JobReport::Failed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// Takes a snapshot: [`JobReport::Stored`]. If `is_stopped`, nothing may use the files, and the
    /// report is [`JobReport::NoData`] if the target has none of them.
    Snapshot { cause: Cause, is_stopped: bool },
    /// Makes a restore point in PostgreSQL, and saves the WAL up to it: [`JobReport::Marked`].
    Mark,
    /// Takes a fingerprint after a migration: [`JobReport::Inspected`].
    Inspect,
    /// Downloads a snapshot's chunks, so that staging a later one is quick: [`JobReport::Done`].
    Prefetch { root: Digest, bytes: u64 },
    /// Builds the complete directories beside the present ones, which it does not touch:
    /// [`JobReport::Done`].
    Stage(Source),
    /// Puts the staged directories in place, while nothing uses them: [`JobReport::Done`]. A
    /// failure means that the present directories are unchanged. Those are deleted afterward only
    /// if they `are_saved` in a snapshot, and are otherwise set aside.
    Install { are_saved: bool },
}

/// The data that a target stages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    pub snapshot: u64,
    pub root: Digest,
    pub bytes: u64,
    pub method: Method,
    /// The directories that the snapshot has. Others of the volume are staged empty.
    pub directories: BTreeSet<String>,
    /// The head of its WAL.
    pub wal: Option<Digest>,
    pub until: Until,
    /// Whether PostgreSQL's role gets the current password. False for a move.
    pub sets_password: bool,
}

impl Source {
    /// `snapshot`, with its WAL up to `until`. PostgreSQL gets the current password.
    pub fn of(snapshot: &Snapshot, until: Until) -> Self {
        let wal = snapshot.wal.as_ref().and_then(|wal| wal.head);
        Self {
            snapshot: snapshot.number,
            root: snapshot.root,
            bytes: snapshot.bytes,
            method: snapshot.method,
            directories: snapshot.directories.clone(),
            wal,
            until: if wal.is_some() { until } else { Until::Snapshot },
            sets_password: true,
        }
    }
}

/// An agent's report on its job. An `age` is the time since the moment that the data shows, so that
/// the target's clock does not matter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobReport {
    /// The local copy is complete, so a deploy may go on. The job continues with the upload.
    Copied,
    /// A snapshot or a restore point for a deploy reports this first, and then continues.
    Inspected(Fingerprint),
    Stored {
        root: Digest,
        bytes: u64,
        method: Method,
        age: Millis,
        pause: Millis,
        /// The position (LSN) from which the agent will send the WAL of a base backup.
        wal_start: Option<u64>,
    },
    NoData,
    Marked {
        position: u64,
    },
    Done,
    Failed {
        kind: FailureKind,
        why: String,
    },
}

/// The kinds of failures, which have different remedies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The copy did not fit into the longest pause.
    TooSlow,
    /// The target's disk has too little space.
    TargetFull,
    /// An object of the snapshot is missing, or fails its check.
    Damaged,
    /// The WAL has a gap. Only a new base backup helps.
    WalLost,
    /// The target is not connected, or its agent is too old.
    Unreachable,
    /// The target does not have the data that is bound to it.
    NoData,
    Other,
}

/// A failure of a job, or of saving the WAL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub at: Timestamp,
    pub kind: FailureKind,
    pub why: String,
}

//! The errors of backups, with advice on how to resolve them.

use std::{io, path::PathBuf};

use swell_artifacts::store::StoreError;
use swell_records::tables::TablesError;
use swell_storage::StorageError;
use swell_system::{disk_space::SpaceError, files::FileError};
use swell_values::{digest::Digest, event_seq::EventSeq};
use swell_wire::interfaces::ProposeError;

pub(crate) type Result<T, E = BackupError> = std::result::Result<T, E>;

/// Why a backup cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(
        "the file is damaged, truncated or not a backup: {0}; use another copy or an older backup"
    )]
    Damaged(String),
    #[error(
        "the backup has the section {0:?}, which this version does not know; use the version of swell that created it"
    )]
    UnknownSection(String),
    #[error(
        "this recovery key does not open the backup; use the key of one of its recipients, or another copy of the file"
    )]
    WrongKey,
    #[error("{} holds no recovery key; name the secret file that `swell backup keygen` wrote", .0.display())]
    NoKey(PathBuf),
    #[error(
        "a backup needs 1 to {0} public keys that begin with `age1pq1`; `swell backup keygen` writes one into a .pub file"
    )]
    Recipients(usize),
    #[error("`every` must be at least a second, and `keep` at least 1")]
    Schedule,
    #[error("this server is sending another backup")]
    Busy,
    #[error(
        "this server is still fetching earlier events from the others; try again, or use another server"
    )]
    Behind,
    #[error("events moved to the archive while the backup was written; try again")]
    Archived,
    #[error(
        "the hash chain of this server's events is broken at event {0}; create the backup on another server, and replace this one"
    )]
    BrokenChain(EventSeq),
    #[error("failed to write the backup: {0}")]
    Write(io::Error),
    #[error("failed to read {0} intact from the content store; try again")]
    Object(Digest),
    #[error("the restored {0} does not match the backup; check this machine's disk and memory")]
    Differs(String),
    #[error("the destination has no backup of a cluster; check its location")]
    NoBackup,
    #[error("the destination has no such snapshot; check the name of the pipeline")]
    NoSnapshot,
    #[error("the destination has no backup of generation {0}; it has the generations {1:?}")]
    NoSuchGeneration(u64, Vec<u64>),
    #[error(
        "several clusters wrote to this destination at the same time, as in a drill; name the real one with --generation: {0}"
    )]
    AmbiguousGeneration(String),
    #[error(
        "{what} is damaged in the destination: {why}; add --skip-damaged to use what is intact"
    )]
    Spoiled { what: String, why: String },
    #[error("the cluster of generation {0} has written to the destination within the last minute")]
    StillAlive(u64),
    /// The destination cannot be used, or an object cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Space(#[from] SpaceError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Tables(#[from] TablesError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("failed to finish reading or writing the backup")]
    Interrupted(#[from] tokio::task::JoinError),
}

pub(crate) fn damaged(cause: impl ToString) -> BackupError {
    BackupError::Damaged(cause.to_string())
}

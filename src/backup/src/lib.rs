//! Backs up a cluster to its destination or to one encrypted file, and restores either into a data
//! directory. This crate does not deal with HTTP or certificates.
//!
//! - `keys`: recovery keys, and the recipients that a backup is encrypted to
//! - `format`: the file as compressed and encrypted frames, with a manifest at its end
//! - `chain`: the hash chain over a backup's events
//! - `contents`: the recovery point of a state, and the objects that the state needs
//! - `create`, `schedule`: write a backup from a running server, on request or on a schedule
//! - `restore`: reads a backup, to verify it or to restore it into a directory
//! - `destination`: the place off the machines that receives backups and snapshots of data
//! - `error`: errors, with advice on how to resolve them

mod chain;
mod contents;
mod create;
mod destination;
mod error;
mod format;
mod keys;
mod restore;
mod schedule;

#[cfg(test)]
mod tests;

pub use contents::{count_missing_objects, recovery_point};
pub use create::Backups;
pub use destination::{
    Address, DestinationAccess, Extracted, Keeper, MachineFiles, Remains, SavedFile, StoredBackup,
};
pub use error::BackupError;
pub use keys::{Recipients, RecoveryKey};
pub use restore::{Backup, ServerData};
pub use schedule::{Schedule, ScheduleSettings};

//! Backups of a cluster as one encrypted file, and their way back into a data folder. Knows nothing
//! of HTTP or of certificates.
//!
//! - `keys`: recovery keys, and the recipients that a backup is encrypted to
//! - `format`: the file as frames, compressed and encrypted, with a manifest at its end
//! - `chain`: the hash chain over its events
//! - `contents`: the recovery point and the objects that belong to a state
//! - `create`, `schedule`: a running server writes a backup, on request or into a folder
//! - `restore`: reads a backup, to verify it or to fill a folder
//! - `error`: failures with the way out

mod chain;
mod contents;
mod create;
mod error;
mod format;
mod keys;
mod restore;
mod schedule;

#[cfg(test)]
mod tests;

pub use contents::{count_missing_objects, recovery_point};
pub use create::Backups;
pub use error::BackupError;
pub use keys::{Recipients, RecoveryKey};
pub use restore::{Backup, Destination};
pub use schedule::{Schedule, ScheduleSettings};

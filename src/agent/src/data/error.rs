//! Why a job on a volume failed.

use std::{io, path::Path};

use crate::config::refusal::Refusal;
use swell_records::data::{FailureKind, JobReport};
use swell_system::{disk_space::SpaceError, error_chain::chain};

/// The most bytes of a reason that are reported.
const WHY_BYTES_MAX: usize = 2000;

/// A failure as the servers record it. `why` says what is wrong and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub(crate) struct DataError {
    pub kind: FailureKind,
    pub why: String,
}

impl DataError {
    pub fn new(kind: FailureKind, why: impl Into<String>) -> Self {
        Self { kind, why: why.into() }
    }

    /// A failure of no particular kind.
    pub fn other(why: impl Into<String>) -> Self {
        Self::new(FailureKind::Other, why)
    }
}

/// Adds to an error what was done with which file, as in `failed("read", path)`.
pub(crate) fn failed<E: Into<io::Error>>(action: &str, path: &Path) -> impl FnOnce(E) -> DataError {
    move |error| {
        let DataError { kind, why } = error.into().into();
        DataError::new(kind, format!("failed to {action} {}: {why}", path.display()))
    }
}

/// Recognizes damaged objects, a full disk, and a [`DataError`] that passed through `io` code.
impl From<io::Error> for DataError {
    fn from(error: io::Error) -> Self {
        if let Some(own) = error.get_ref().and_then(|inner| inner.downcast_ref::<Self>()) {
            return own.clone();
        }
        let kind = match error.kind() {
            _ if swell_snapshots::is_damage(&error) => FailureKind::Damaged,
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => FailureKind::TargetFull,
            _ => FailureKind::Other,
        };
        Self::new(kind, chain(&error))
    }
}

impl From<DataError> for io::Error {
    fn from(error: DataError) -> Self {
        match error.kind {
            FailureKind::TargetFull => Self::new(io::ErrorKind::StorageFull, error),
            _ => Self::other(error),
        }
    }
}

impl From<Refusal> for DataError {
    fn from(Refusal { reason, hint, .. }: Refusal) -> Self {
        Self::other(format!("{reason}; {hint}"))
    }
}

impl From<SpaceError> for DataError {
    fn from(error: SpaceError) -> Self {
        match error {
            SpaceError::NoSpace(_) => Self::new(FailureKind::TargetFull, chain(&error)),
            SpaceError::Unknown { .. } => Self::other(chain(&error)),
        }
    }
}

impl From<DataError> for JobReport {
    fn from(DataError { kind, mut why }: DataError) -> Self {
        // The text may quote the names of a service's files.
        why.truncate(why.floor_char_boundary(WHY_BYTES_MAX));
        Self::Failed { kind, why }
    }
}

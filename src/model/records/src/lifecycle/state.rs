//! Records of the names that removed or renamed resources leave behind.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{PipelineName, ReleaseId},
    subject::Subject,
};

use crate::tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, TablesError, key};

/// A removed or renamed pipeline or repository that still has data to clean up. Its name cannot be
/// reused until the leader has finished the cleanup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cleanup {
    pub subject: Subject,
    /// The pipeline that receives the records. Without a successor, the records are deleted.
    pub successor: Option<Successor>,
}

impl Cleanup {
    /// Whether a cleanup is taking records from `subject` or moving records to it. Scanning all
    /// cleanups is cheap, because each one finishes within moments.
    pub fn is_running<T: ReadTables>(tables: &T, subject: &Subject) -> Result<bool, TablesError> {
        let all: Vec<Self> = tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?;
        Ok(all.into_iter().any(|cleanup| {
            cleanup.subject == *subject
                || cleanup.successor.is_some_and(|to| Subject::Pipeline(to.name) == *subject)
        }))
    }

    /// The key of the cleanup of `subject`.
    pub fn key_of(subject: &Subject) -> Key {
        key(subject.to_string().as_str())
    }
}

impl Record for Cleanup {
    const TABLE: Table = Table::Cleanups;

    fn key(&self) -> Key {
        Self::key_of(&self.subject)
    }
}

/// The new name of a renamed pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    pub name: PipelineName,
    /// The offset that is added to release numbers. It is zero unless an earlier pipeline with the
    /// new name has used those numbers.
    pub shift: u64,
}

impl Successor {
    /// The id that a release has in the successor.
    pub fn release(&self, id: &ReleaseId) -> ReleaseId {
        ReleaseId { pipeline: self.name.clone(), number: id.number + self.shift }
    }
}

/// The release numbers that earlier pipelines used under a name that is now free. Events, the
/// archive and agents refer to releases by id, so an id is never reused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseNumbers {
    pub pipeline: PipelineName,
    pub next_release: u64,
}

impl Record for ReleaseNumbers {
    const TABLE: Table = Table::ReleaseNumbers;

    fn key(&self) -> Key {
        key(self.pipeline.as_str())
    }
}

//! Records of names that were given up.

use serde::{Deserialize, Serialize};

use crate::{
    event::Subject,
    ids::{PipelineName, ReleaseId},
    tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, TablesError, key},
};

/// A removed or renamed pipeline or repository of which something is left. Its name is not free
/// until the leader has cleaned up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cleanup {
    pub subject: Subject,
    /// The pipeline that gets the records. Without one they are deleted.
    pub successor: Option<Successor>,
}

impl Cleanup {
    /// Whether a cleanup takes records from `subject` or brings it some. There are few cleanups,
    /// since each ends within moments.
    pub(crate) fn is_running<T: ReadTables>(
        tables: &T,
        subject: &Subject,
    ) -> Result<bool, TablesError> {
        let all: Vec<Self> = tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?;
        Ok(all.into_iter().any(|cleanup| {
            cleanup.subject == *subject
                || cleanup.successor.is_some_and(|to| Subject::Pipeline(to.name) == *subject)
        }))
    }

    pub(crate) fn key_of(subject: &Subject) -> Key {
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
    /// Added to the numbers of releases. Zero unless a former pipeline of the name has used them.
    pub shift: u64,
}

impl Successor {
    pub(crate) fn release(&self, id: &ReleaseId) -> ReleaseId {
        ReleaseId { pipeline: self.name.clone(), number: id.number + self.shift }
    }
}

/// The numbers that former pipelines of a free name have used. Events, the archive and agents know
/// releases by their ids, so no id is given twice.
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

//! The records of conditions. They hold words and no typed causes, because a notification must say
//! what was true when the condition began, and a new cause then changes no format.

use serde::{Deserialize, Serialize};
use swell_values::{ids::PipelineName, subject::Subject, units::Timestamp};

use super::ConditionKind;
use crate::tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, TablesError, key};

/// Something that is wrong, in words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// Stays the same from the beginning to the end, even if the kind changes.
    pub id: String,
    pub kind: ConditionKind,
    /// For a deployment, this is its environment.
    pub subject: Subject,
    pub pipeline: Option<PipelineName>,
    /// Number of the targets, services or tokens that are affected. For failing requests, a step
    /// that grows with their share.
    pub count: u64,
    pub summary: String,
    pub detail: Option<String>,
    pub remedy: String,
    /// The name of the diagnosed cause, if people should be notified when it changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

/// A condition that has outlasted its grace period, and of which people were notified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedCondition {
    pub condition: Condition,
    /// Wall-clock time at which the condition began.
    pub since: Timestamp,
    /// The most severe kind of which people were notified.
    pub worst_kind: ConditionKind,
    /// The highest count of which people were notified.
    pub worst_count: u64,
    /// The causes of which people were notified.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub told_causes: Vec<String>,
}

impl RecordedCondition {
    /// Reads all records.
    pub fn all<T: ReadTables>(tables: &T) -> Result<Vec<Self>, TablesError> {
        tables.scan(&Scan::all(), SCAN_RECORDS_MAX)
    }
}

impl Record for RecordedCondition {
    const TABLE: Table = Table::Conditions;

    fn key(&self) -> Key {
        key(self.condition.id.as_str())
    }
}

//! The result of restoring a backup into a clone, which its volume keeps.

use serde::{Deserialize, Serialize};
use swell_values::units::{Millis, Timestamp};

use crate::obstacle::Obstacle;

/// The last attempt to start a volume's backup in a clone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTest {
    pub snapshot: u64,
    /// The end of the attempt, from which the time until the next one counts.
    pub at: Timestamp,
    pub outcome: TestOutcome,
}

/// How a [`BackupTest`] ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TestOutcome {
    /// The data was restored, and its services were healthy after this time.
    Healthy(Millis),
    /// The data could not be restored, or a service did not start on it.
    Failed(String),
    /// The test says nothing about the backup.
    Untested(Obstacle),
}

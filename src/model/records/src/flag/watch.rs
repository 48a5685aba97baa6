//! The watch over a deployment's requests after a change of its flags.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::{ids::FlagName, units::Timestamp};

use crate::failing_requests::FailureRate;

/// The flags of a deployment that changed recently.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlagWatch {
    /// The time of each flag's last change.
    pub changes: BTreeMap<FlagName, Timestamp>,
    /// The failures in the minute before the first change. None until the leader has recorded them.
    pub usual: Option<FailureRate>,
    /// The time at which failures rose. The watch then lasts until they end.
    pub rose_at: Option<Timestamp>,
}

impl FlagWatch {
    /// The flags that may have caused a rise of failures, the latest change first.
    pub fn suspects(&self) -> Vec<&FlagName> {
        if self.rose_at.is_none() {
            return Vec::new();
        }
        let mut names = Vec::from_iter(self.changes.keys());
        names.sort_by_key(|name| std::cmp::Reverse(self.changes.get(*name)));
        names
    }
}

/// What the watch after a flag's change does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlagWatchStep {
    RecordUsual(FailureRate),
    Warn(FailureRate),
    End,
}

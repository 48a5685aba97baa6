//! How full a content store is.

use serde::{Deserialize, Serialize};

/// Usage of a disk, or of all servers' disks, against the water marks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    /// Below both water marks.
    #[default]
    Normal,
    /// At the low mark: unneeded artifacts are deleted before they expire, and build caches are
    /// forgotten.
    Low,
    /// At the high mark: builds wait, while rollouts and rollbacks continue.
    High,
}

impl Level {
    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Low => "low-water",
            Self::High => "high-water",
        }
    }
}

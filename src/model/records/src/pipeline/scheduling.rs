//! The pipeline settings that decide when and where builds run. They are stored on the server, so
//! that a commit cannot change them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

/// The priority class of a queued build. The variant that sorts lowest is served first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    Hotfix,
    Normal,
    Background,
}

/// The order of a pipeline's builds, and the runners that may take them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Scheduling {
    /// Branches that are built before all others. An entry that ends in `*` matches every branch
    /// with that prefix.
    pub hotfix: BTreeSet<String>,
    /// Branches that are built after all others, unless they are also in `hotfix`.
    pub background: BTreeSet<String>,
    /// Labels that a runner must have.
    pub runner_labels: BTreeMap<String, String>,
}

impl Scheduling {
    /// The priority class of a ref's builds. Tags and pull requests from forks always have normal
    /// priority, regardless of their names.
    pub fn priority(&self, git_ref: &str) -> Priority {
        match git_ref.strip_prefix("refs/heads/") {
            Some(branch) if self.hotfix.iter().any(|pattern| covers(pattern, branch)) => {
                Priority::Hotfix
            }
            Some(branch) if self.background.iter().any(|pattern| covers(pattern, branch)) => {
                Priority::Background
            }
            _ => Priority::Normal,
        }
    }

    /// Whether a runner with these labels may take the builds.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.runner_labels.iter().all(|(name, value)| labels.get(name) == Some(value))
    }
}

/// Whether `pattern` is the name of `branch`, or a prefix of that name followed by `*`.
pub fn covers(pattern: &str, branch: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == branch, |start| branch.starts_with(start))
}

/// A schedule on which a ref is built without a push. The leader evaluates the schedule. The
/// replicated rules cannot, because servers may disagree about time zones.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Cron {
    /// The time fields of a crontab line, such as `30 2 * * MON-FRI`.
    pub expression: String,
    /// The IANA name of the time zone, such as `Europe/Berlin`.
    pub time_zone: String,
    /// The branch or tag to build. None means the default branch.
    pub git_ref: Option<String>,
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.expression, self.time_zone)?;
        self.git_ref.iter().try_for_each(|git_ref| write!(f, " {git_ref}"))
    }
}

/// New values for [`Scheduling`] and [`Cron`]. A field that is `None` is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SchedulingEdit {
    pub hotfix: Option<BTreeSet<String>>,
    pub background: Option<BTreeSet<String>>,
    pub runner_labels: Option<BTreeMap<String, String>>,
    /// The new schedule. An empty expression turns scheduled builds off.
    pub cron: Option<Cron>,
}

//! The settings of a pipeline that say when and where its builds run. They are kept on the server,
//! so that no commit changes them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

/// The class of a queued build. The least is served first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    Hotfix,
    Normal,
    Background,
}

/// The order of a pipeline's builds, and the runners that may take them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Scheduling {
    /// Branches that are built before all others. With `*` at the end, all that begin so.
    pub hotfix: BTreeSet<String>,
    /// Branches that are built after all others, unless they are also in `hotfix`.
    pub background: BTreeSet<String>,
    /// Labels that a runner must have.
    pub runner_labels: BTreeMap<String, String>,
}

impl Scheduling {
    /// The class of the builds of a ref. Tags and pull requests of forks are normal, whatever they
    /// are called.
    pub(crate) fn priority(&self, git_ref: &str) -> Priority {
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
    pub(crate) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.runner_labels.iter().all(|(name, value)| labels.get(name) == Some(value))
    }
}

/// Whether `pattern` is the name of `branch`, or its beginning followed by `*`.
pub(crate) fn covers(pattern: &str, branch: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == branch, |start| branch.starts_with(start))
}

/// Times at which a ref is built without a push. The leader evaluates them: rules cannot, since
/// servers may differ in their time zones.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Cron {
    /// The fields of a crontab's line, such as `30 2 * * MON-FRI`.
    pub expression: String,
    /// Name in the IANA database, such as `Europe/Berlin`.
    pub time_zone: String,
    /// Branch or tag. None: the default branch.
    pub git_ref: Option<String>,
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.expression, self.time_zone)?;
        self.git_ref.iter().try_for_each(|git_ref| write!(f, " {git_ref}"))
    }
}

/// New values of [`Scheduling`] and [`Cron`]. Those that are `None` stay.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SchedulingEdit {
    pub hotfix: Option<BTreeSet<String>>,
    pub background: Option<BTreeSet<String>>,
    pub runner_labels: Option<BTreeMap<String, String>>,
    /// One with an empty expression ends the scheduled builds.
    pub cron: Option<Cron>,
}

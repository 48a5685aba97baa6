//! Records which protected environments trust the work of a build.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swell_values::ids::{BuildId, EnvironmentName};

/// The protected environments that have admitted a build, each with the `generation` of its policy
/// at that time.
pub type Admissions = BTreeMap<EnvironmentName, u64>;

/// The work of earlier builds that went into a build. The default describes a cold build.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The builds whose caches were offered.
    pub builds: BTreeSet<BuildId>,
    /// The admissions that all of this work had when it was offered. None for a cold build.
    pub admissions: Option<Admissions>,
}

impl Lineage {
    /// Whether no earlier build had a part in the result.
    pub fn is_cold(&self) -> bool {
        self.admissions.is_none()
    }

    /// Adds further work. Only the admissions that both have remain.
    pub fn add(&mut self, other: &Self) {
        self.builds.extend(&other.builds);
        let Some(theirs) = &other.admissions else { return };
        let ours = self.admissions.get_or_insert_with(|| theirs.clone());
        ours.retain(|environment, generation| theirs.get(environment) == Some(&*generation));
    }
}

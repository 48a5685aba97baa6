//! The demands of a protected environment, and what a rollout has met of them. Knows nothing of how
//! they are checked.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    ids::EnvironmentName,
    principal::{Principal, Role},
    units::{Millis, Timestamp},
};

/// What an environment demands of the releases that enter it. Only an administrator sets it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Protection {
    /// Branches, by short or full name, of which a release must be built; a final `*` matches any
    /// rest. Empty: any.
    pub branches: BTreeSet<String>,
    pub promotion: Option<Promotion>,
    /// Number of people who must approve each rollout.
    pub approvals: u32,
    /// The people who may approve. Empty: every developer.
    pub approvers: BTreeSet<String>,
    /// The developers who may run commands, set flags and undeploy, as administrators may.
    pub operators: BTreeSet<String>,
}

impl Protection {
    /// Whether it restricts anything.
    pub fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// Whether `principal` is an administrator or one of the operators.
    pub fn is_operator(&self, principal: &Principal) -> bool {
        principal.role == Role::Admin
            || principal.role.is_person() && self.operators.contains(&principal.name)
    }
}

/// The demand that a release was healthy in another environment first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    pub from: EnvironmentName,
    pub healthy_for: Millis,
}

/// A span of time. Its end is not part of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    pub from: Timestamp,
    pub until: Timestamp,
}

/// A time in which no deploy begins, once or again and again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreezeWindow {
    pub name: String,
    /// A local date and time, or a cron expression.
    pub from: String,
    /// Of the same kind as `from`.
    pub until: String,
    pub time_zone: String,
    /// The present or next occurrence. The rules know no time zones, so the leader replaces it at
    /// its end.
    pub period: Period,
    /// Whether the beginning of `period` was announced.
    pub is_open: bool,
}

impl FreezeWindow {
    /// Whether it freezes at `now`. It does so beyond its end, until the leader has moved it on: a
    /// late leader never lets a deploy in.
    pub fn freezes(&self, now: Timestamp) -> bool {
        self.is_open || now >= self.period.from
    }
}

/// The people who put a release's code or settings there, and so cannot approve it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Authors {
    pub names: BTreeSet<String>,
    /// Whether `names` has whoever pushed the commit. A forge does not say that, and neither does a
    /// build that somebody asked for.
    pub has_pusher: bool,
}

impl Authors {
    /// These authors and `principal`, if that is a person.
    pub fn and(mut self, principal: &Principal) -> Self {
        self.names.extend(principal.role.is_person().then(|| principal.name.clone()));
        self
    }
}

/// What a person said on the record: an approval, an override or a hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub by: Principal,
    pub why: Option<String>,
    pub at: Timestamp,
}

/// What a rollout has met of its environment's demands. It belongs to one rollout of one release,
/// so any change begins from nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Clearance {
    /// The authors of the release, and whoever asked for the rollout.
    pub authors: Authors,
    /// Whether the pipeline file asks for an approval.
    pub wants_approval: bool,
    /// Whether the release has the build and the settings of the stable one, as after the rotation
    /// of a secret.
    pub is_unchanged: bool,
    pub approvals: Vec<Statement>,
    /// The demand for promotion that the release was found to meet.
    pub promotion: Option<Promotion>,
    /// Whether a person accepts that the release is quarantined in another environment.
    pub is_forced: bool,
    pub freeze_override: Option<Statement>,
    /// The wave with which a person let the rollout enter an unhealthy region.
    pub forced_wave: Option<u32>,
}

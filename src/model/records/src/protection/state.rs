//! The requirements of a protected environment, and the record of which ones a rollout has met.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{EnvironmentName, SecretName},
    principal::Principal,
    units::{Millis, Timestamp},
};

use crate::statement::Statement;

/// The requirements that a release must meet to enter an environment. Only an administrator can set
/// them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Protection {
    /// The branches from which a release must be built, by short or full name. A name that ends in
    /// `*` matches by prefix. An empty set allows any branch.
    pub branches: BTreeSet<String>,
    pub promotion: Option<Promotion>,
    /// Number of people who must approve each rollout.
    pub approvals: u32,
    /// The people who may approve. An empty set allows every developer.
    pub approvers: BTreeSet<String>,
    /// The people and service accounts whose uploaded artifacts may enter.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub uploaders: BTreeSet<String>,
    /// Whether every service and task must have a private network.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub private_networks: bool,
    /// The developers who may run commands, set flags, skip bakes, lift holds and undeploy, as
    /// administrators may.
    pub operators: BTreeSet<String>,
}

impl Protection {
    /// Whether the protection restricts anything.
    pub fn is_set(&self) -> bool {
        *self != Self::default()
    }
}

/// Why another environment may use the targets of a protected one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sharing {
    /// An administrator allowed it.
    Allowed,
    /// The two shared targets under version 0.1.0, and no administrator has confirmed that.
    Unconfirmed,
}

/// A setting of a protected environment that a change makes weaker.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{setting}: {from} -> {to}")]
pub struct Loss {
    pub setting: String,
    pub from: String,
    pub to: String,
}

/// The requirement that a release was healthy in another environment first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    pub from: EnvironmentName,
    pub healthy_for: Millis,
}

/// A span of time that excludes its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    pub from: Timestamp,
    pub until: Timestamp,
}

/// A single or recurring period in which no deploy starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreezeWindow {
    pub name: String,
    /// A local date and time, or a cron expression.
    pub from: String,
    /// The end of the window, in the same format as `from`.
    pub until: String,
    pub time_zone: String,
    /// The current or next occurrence. The rules cannot compute with time zones, so the leader
    /// supplies the next occurrence when this one ends.
    pub period: Period,
    /// Whether the leader has announced the beginning of `period`.
    pub is_open: bool,
}

impl FreezeWindow {
    /// Whether the window freezes the environment at `now`. The freeze outlasts the period until
    /// the leader advances the window, so a late leader never lets a deploy in by mistake.
    pub fn freezes(&self, now: Timestamp) -> bool {
        self.is_open || now >= self.period.from
    }
}

/// The people who contributed a release's code or settings, and therefore cannot approve it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Authors {
    pub names: BTreeSet<String>,
    /// Whether `names` includes the person who pushed the commit. The pusher is unknown if the
    /// commit came from a forge, or if a person requested the build.
    pub has_pusher: bool,
}

impl Authors {
    /// These authors and `principal`, if that is a person.
    pub fn and(mut self, principal: &Principal) -> Self {
        self.names.extend(principal.role.is_person().then(|| principal.name.clone()));
        self
    }
}

/// The requirements of its environment that a rollout has met. A clearance belongs to one rollout
/// of one release, so every change must meet the requirements again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Clearance {
    /// The authors of the release, and the person who requested the rollout.
    pub authors: Authors,
    /// Whether the pipeline file asks for an approval.
    pub wants_approval: bool,
    /// Whether the release has the build and the settings of the stable one, as after the rotation
    /// of a secret.
    pub is_unchanged: bool,
    pub approvals: Vec<Statement>,
    /// The promotion requirement that the release was found to meet.
    pub promotion: Option<Promotion>,
    /// Whether a person accepts that the release is quarantined in another environment.
    pub is_forced: bool,
    pub freeze_override: Option<Statement>,
    /// The wave with which a person let the rollout enter an unhealthy region.
    pub forced_wave: Option<u32>,
    /// Who told the rollout to skip its bakes, and why.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bakes_skipped: Option<Statement>,
    /// The length of the current bake, once the release has shown in it that it ends an outage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shortened_bake: Option<Millis>,
    /// How often the current step has been repeated because it was disturbed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeats: Option<u32>,
    /// The promotion of the current bake, while its targets return to the release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promoted: Option<Statement>,
    /// Grows whenever the time of the current step starts over.
    #[serde(skip_serializing_if = "is_zero")]
    pub interruptions: u32,
    /// The time of the hold that ends when the release is deployed. A later hold stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifts_hold_of: Option<Timestamp>,
    /// The secrets whose rotation the rollout delivers.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub rotated_secrets: BTreeSet<SecretName>,
    /// Whether a person accepts that the deploy discards database files outside the data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allows_data_loss: bool,
    /// None for a deploy without a migration, and before its rehearsal has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<Box<crate::rehearsal::Rehearsal>>,
    /// Whether the rollout ends after its rehearsal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_rehearses: bool,
}

const fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Clearance {
    /// Whether `hold` ends when the rollout has deployed its release.
    pub fn lifts(&self, hold: Option<&Statement>) -> bool {
        hold.is_some_and(|hold| self.lifts_hold_of == Some(hold.at))
    }
}

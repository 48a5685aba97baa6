//! The watch compares a deployment with the time before its rollout. If failures rise, a
//! *withdrawal* takes the users off the new release for a moment, to learn whether it is to blame.

use serde::{Deserialize, Serialize};
use swell_analysis::Slot;
use swell_values::{
    ids::{ReleaseId, RolloutId, TaskId},
    units::{Millis, Timestamp},
};

use super::{
    Evidence, Split,
    finding::{Finding, FindingKind, Rates},
};
use crate::failing_requests::FailureRate;

/// The most withdrawals of one release.
pub const WITHDRAWALS_MAX: u32 = 2;

/// The longest that a release stays on probation.
pub const PROBATION_MAX: Millis = Millis::from_secs(3 * 24 * 3600);

/// The watch over the release of one rollout. The record lasts until the next deploy starts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Watch {
    pub rollout: RolloutId,
    /// The release that ran before. After a rollback, the one that users went back to.
    pub old: ReleaseId,
    pub new: ReleaseId,
    /// The release before `old`, if that one has not served users either. It takes the place of
    /// `old` if both fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<ReleaseId>,
    /// The failures in the minute before the rollout, or those that a person has accepted since.
    pub usual: FailureRate,
    /// The same for the services that the deployment calls.
    #[serde(default)]
    pub usual_of_callees: FailureRate,
    /// The time at which the new release first had all traffic.
    pub switched_at: Option<Timestamp>,
    /// The first run that may have changed data so that the old release cannot use it.
    pub task: Option<TaskId>,
    /// Number of withdrawals that have begun.
    #[serde(alias = "rechecks")]
    pub withdrawals: u32,
    /// Number of steps that the watch has taken.
    #[serde(default)]
    pub steps: u32,
    #[serde(default)]
    pub phase: WatchPhase,
    /// The latest conclusion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finding: Option<Finding>,
    /// Set once the old release has been seen to fail clearly more than the new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_is_worse: Option<Rates>,
    /// Why the watch rolled the release back, if it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blame: Option<Evidence>,
    /// Set until the release has served enough users, or until this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probation_until: Option<Timestamp>,
    /// The split whose warm time has ended during the probation. A withdrawal brings it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold_split: Option<Box<Split>>,
}

impl Watch {
    /// A watch that has seen nothing yet.
    pub fn new(rollout: RolloutId, old: ReleaseId, new: ReleaseId) -> Self {
        Self {
            rollout,
            old,
            new,
            fallback: None,
            usual: FailureRate::default(),
            usual_of_callees: FailureRate::default(),
            switched_at: None,
            task: None,
            withdrawals: 0,
            steps: 0,
            phase: WatchPhase::Watching,
            finding: None,
            old_is_worse: None,
            blame: None,
            probation_until: None,
            cold_split: None,
        }
    }

    /// The finding, while the failures that it explains go on.
    pub fn lasting_finding(&self) -> Option<&Finding> {
        self.finding.as_ref().filter(|finding| !finding.is_over)
    }

    /// Whether the lasting finding is of this `kind`.
    pub fn finds(&self, kind: &FindingKind) -> bool {
        self.lasting_finding().is_some_and(|finding| finding.kind == *kind)
    }

    /// The usual failures of the requests in which `symptom` shows.
    pub fn usual_for(&self, symptom: Symptom) -> FailureRate {
        if symptom == Symptom::CalleeFailures { self.usual_of_callees } else { self.usual }
    }
}

/// What the watch is waiting to see.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchPhase {
    /// Whether failures rise.
    #[default]
    Watching,
    /// Whether they end, now that the new release has no users.
    Withdrawn(Withdrawal),
    /// Whether they come back with the release, after they ended during this withdrawal.
    Returned(Withdrawal),
    /// Whether a rollback has made things worse. If it was made only to test the release, because
    /// of `tested`, it must make them better.
    WentBack { tested: Option<Trigger> },
    /// Nothing: a person has decided, or the rollback has been seen to work.
    Over,
}

/// A test of the new release by doing without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawal {
    pub trigger: Trigger,
    pub depth: Depth,
    /// If an earlier withdrawal ended the failures, how soon they came back with the release.
    pub came_back_after: Option<Millis>,
}

/// How much of the new release is taken away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Depth {
    /// Its instances keep running, without users.
    Users,
    /// Its instances and workers give way to those of the old release. See [`Recall`].
    Instances,
}

/// What has got worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    pub symptom: Symptom,
    /// The latest requests in which it shows.
    pub requests: Slot,
    /// Whether the deployment has not been fine since the rollout's migration.
    pub follows_migration: bool,
    /// Whether the new release failed clearly less than the old one beside it.
    pub is_new_better: bool,
}

/// Where a trigger shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Symptom {
    /// In the deployment's own failures.
    Failures,
    /// In the failures of the services that it calls.
    CalleeFailures,
    /// In its latency, whose median was this many microseconds before a blue-green switch.
    Latency { usual_us: u64 },
}

impl Symptom {
    /// The finding that it ended without the new release, and came back with it.
    pub const fn conviction(self) -> FindingKind {
        match self {
            Self::CalleeFailures => FindingKind::CalleeFailuresReturned,
            Self::Failures | Self::Latency { .. } => FindingKind::FailuresReturned,
        }
    }

    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Failures => "failures",
            Self::CalleeFailures => "callee-failures",
            Self::Latency { .. } => "latency",
        }
    }
}

/// Targets that are assigned `new` run `old` instead, during a withdrawal or a pause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recall {
    pub new: ReleaseId,
    pub old: ReleaseId,
}

/// What the watch does next.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub enum WatchStep {
    /// Takes all users off the new release.
    Withdraw(Withdrawal),
    /// Goes on to [`Depth::Instances`].
    Deepen,
    /// Ends the withdrawal with this conclusion, and gives the new release its users again.
    Return(Finding),
    /// Records a conclusion, and tells people.
    Note(Finding),
    /// Forgets that the old release did worse, because the new one now fails more than that.
    Reconsider,
    /// Records that failures are at their usual rate again.
    Recover,
    RollBack(Evidence),
    /// Rolls back a release that cannot be withdrawn, to see whether that helps.
    GoBack(Trigger),
    /// Deploys that release again, because the old one failed these requests too.
    GoForward(FailureRate),
    /// Ends the probation, or the watch over a rollback.
    Finish,
    /// Postpones the end of the warm time, because the new release has no instance. A step that
    /// version 0.2.0 proposed is read as this one.
    #[default]
    KeepWarm,
}

//! The states, gates and verdicts of a rollout, and the sets of targets that it tracks.

use std::fmt;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};
use swell_analysis::Weight;
use swell_pipeline_file::Analysis;
use swell_values::{
    ids::ReleaseId,
    principal::Principal,
    units::{Millis, Timestamp},
};
use utoipa::ToSchema;

use super::{Evidence, PauseReason};
use crate::{fleet::observation::TargetFailure, gate::Gate, restore::Consent};

/// The maximum number of failed targets whose evidence a rollout keeps.
pub const FAILURES_KEPT_MAX: usize = 20;

/// The minimum growth of a stage's elapsed time between two records in state. The time must also
/// have grown by the fraction that [`ELAPSED_SHARE`] sets. It is always recorded when a deadline
/// passes.
///
/// A new leader continues from the recorded time and watches the unrecorded part again. A bake or
/// deadline therefore ends late by at most that part, and never ends early.
///
/// Nothing is recorded while time cannot affect the decision, such as while a person must act. A
/// deadline that matters only later may then start over.
pub const ELAPSED_EVERY: Millis = Millis::from_secs(5);

/// The elapsed time must grow by the recorded time divided by this number before it is recorded
/// again.
pub const ELAPSED_SHARE: u64 = 10;

/// State of a rollout. [`RolloutState::may_become`] has the transitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum RolloutState {
    /// The rollout is waiting for its plan, or for the reason in
    /// [`RolloutHead::blocked`](super::RolloutHead::blocked).
    Blocked,
    /// The rollout is changing its first wave, or its first batch if there is no canary.
    Deploying,
    /// The rollout is watching its first wave, the canary, for the duration of the bake.
    CanaryCheck,
    /// The rollout is changing and watching the remaining waves and batches.
    RollingOut,
    /// The rollout is reverting the targets that it touched to the stable release.
    RollingBack,
    /// The rollout has ended, and its release is the environment's stable release.
    Deployed,
    /// The rollout has ended. Every target that it touched is back on the stable release, or will
    /// return to it after reconnecting.
    RolledBack,
    /// The rollout ended before it changed a target.
    Canceled,
    /// The rollout ended because a rollback replaced it.
    Preempted,
    /// The rollout ended with targets that could not be rolled back. A person must decide what they
    /// run.
    Failed,
}

impl RolloutState {
    /// All states, in the order of a rollout's life.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.as_array().expect("same length");

    /// Whether the rollout has ended: no state follows.
    pub fn is_end(self) -> bool {
        use RolloutState::*;
        matches!(self, Deployed | RolledBack | Canceled | Preempted | Failed)
    }

    /// Whether targets are being moved to the release.
    pub fn is_forward(self) -> bool {
        matches!(
            self,
            RolloutState::Deploying | RolloutState::CanaryCheck | RolloutState::RollingOut
        )
    }

    /// Whether the state machine has a transition from this state to `next`.
    pub fn may_become(self, next: RolloutState) -> bool {
        use RolloutState::*;
        match (self, next) {
            (Blocked, Deploying | Canceled | Preempted) => true,
            (Deploying, CanaryCheck | RollingOut | Deployed)
            | (CanaryCheck, RollingOut | Deployed)
            | (RollingOut, Deployed) => true,
            (from, RollingBack | Preempted | Canceled | Failed) if from.is_forward() => true,
            (RollingBack, RolledBack | Failed | Preempted) => true,
            _ => false,
        }
    }

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for RolloutState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Whether a rollout is a deploy or a rollback. The purpose decides which safeguards apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// Moves to a release wave by wave. Each wave must pass its gates.
    Deploy,
    /// Returns to an earlier release at a person's request. A rollback skips bakes, ignores
    /// freezes, and replaces the running rollout.
    Rollback,
}

impl Purpose {
    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Purpose::Deploy => "deploy",
            Purpose::Rollback => "rollback",
        }
    }
}

/// What a person asks of a deploy, besides its release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeployOptions {
    /// Skips every bake. Needs a reason, and an operator in a protected environment.
    pub skips_bakes: bool,
    /// Lifts the hold once the release is deployed, if it is another build than the stable one and
    /// the requester may lift holds.
    pub lifts_hold: bool,
    /// The answers that the first deploy after a restore needs.
    pub consent: Option<Consent>,
    /// For a rollback: its release gets the versions of secrets that the stable release has.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_secrets: bool,
    /// Deploys without a rehearsal. Needs a reason, and the right to skip a gate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skips_rehearsal: bool,
    /// Ends after the rehearsal, and deploys nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_rehearses: bool,
}

/// The settings that control how waves are changed and judged. They come from the pipeline file,
/// limited by the environment's policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Whether the first wave is a canary. The rollout is in the state `CanaryCheck` while a canary
    /// bakes.
    pub canary: bool,
    /// Whether an instance must stop before its successor can start, so that each change costs
    /// availability.
    pub in_place: bool,
    /// Whether a wave is changed in batches of at most `max_unavailable` targets, rather than all
    /// at once.
    pub batched: bool,
    /// How long each bake lasts.
    pub bake: Millis,
    /// How long a batch may take to converge.
    pub batch_deadline: Millis,
    /// How long a batch may take to roll back. Derived from the slowest of the releases involved,
    /// which may be the stable one.
    pub rollback_deadline: Millis,
    /// How many targets may be unavailable at once while rolling back.
    pub rollback_max_unavailable: u32,
    /// Whether the release cannot be rolled back automatically: a failing verdict pauses the
    /// rollout instead.
    pub irreversible: bool,
    /// The reason why traffic is not split between the two releases. None if traffic is split.
    pub unsplit: Option<Unsplit>,
    /// How split traffic is judged.
    pub analysis: Analysis,
    /// Whether the rollout waits before entering a region that is already unhealthy. True if the
    /// pipeline file lists the regions by name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_regions: bool,
    /// Why `bake` or the number of bakes differs from the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fit: Option<BakeFit>,
    /// Whether a bake ends as soon as it has its evidence. `bake` is then its longest length.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends_by_evidence: bool,
}

/// The circumstance to which the bakes of a rollout are fitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BakeFit {
    FirstDeploy,
    /// The old release serves hardly anybody, and cannot be compared with.
    Outage,
    /// Next to no requests come.
    Idle,
    /// Too few requests come to judge a small share of them.
    Quiet,
}

impl Settings {
    /// Whether targets run something before the rollout changes them, and can go back to it.
    pub fn has_predecessor(&self, stable: Option<&ReleaseId>) -> bool {
        stable.is_some() || self.unsplit == Some(Unsplit::Detached)
    }
}

/// Why a rollout splits no traffic, so that its release is not judged by users' requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unsplit {
    /// A rollback goes to a release that was judged before.
    Rollback,
    /// No release ran before, so there is nothing to compare with.
    FirstDeploy,
    /// The deployment is detached, so the cluster may not know the release that runs.
    Detached,
    /// The stable release is deployed once more.
    SameRelease,
    /// The strategy is `rolling`.
    Rolling,
    /// No service of the release speaks HTTP.
    NoHttp,
    /// The release's HTTP services start in place or have fixed ports.
    InPlace,
    /// The old release has no matching HTTP service that can keep running beside the new one.
    OldRelease,
    /// The rehearsal found that the old release may not survive the migration, so it stops first.
    Switch,
}

/// One step of a wave. The step ends when its checks have passed first, and then its own gate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The gate that watches the targets throughout the step.
    pub gate: Gate,
    /// The gates that run side by side during the step.
    pub checks: Vec<Gate>,
    /// The new release's share of the region's traffic. Zero where traffic is not split.
    pub weight: Weight,
}

/// Conclusion of a gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Verdict {
    /// The rollout continues.
    Pass,
    /// The rollout rolls back, or pauses if its release is irreversible.
    Fail,
    /// The release looks worse, but that is not proven. It loses its traffic, and the rollout waits
    /// for a person.
    Suspect,
    /// Data is missing. The release keeps its traffic, and the rollout waits for a person.
    Inconclusive,
    /// A person promoted the rollout, so it continues regardless of what the gate would have
    /// concluded.
    Overridden,
}

impl Verdict {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A verdict with its evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerdictRecord {
    /// Counted from 0.
    pub wave: u32,
    /// The step of that wave, from 0.
    pub step: u32,
    pub gate: Gate,
    pub verdict: Verdict,
    pub evidence: Evidence,
    /// The leader's rollout actor, or the person who promoted.
    pub by: Principal,
    pub at: Timestamp,
}

/// A pause, which keeps the rollout in its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub reason: PauseReason,
    /// The person who paused it, or the rollout actor after a verdict.
    pub by: Principal,
    pub at: Timestamp,
}

/// The targets of a rollout, grouped by what happened to them. Each field is a set of target
/// numbers.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct TargetSets {
    /// Targets to which this rollout assigned its release.
    pub changed: RoaringBitmap,
    /// Targets that had no healthy instance before this rollout or the preempted one touched them,
    /// and that have not been healthy since.
    pub down_before: RoaringBitmap,
    /// Targets that were at risk when this rollout started, because of the preempted rollout or as
    /// stragglers, and that have not been healthy since. See `rules::workload::availability`.
    pub disturbed: RoaringBitmap,
    /// The `changed` targets that run the release and are healthy.
    pub healthy: RoaringBitmap,
    /// The `changed` targets that reported that they could not run the release, or that are no
    /// longer healthy.
    pub failed: RoaringBitmap,
    /// The `changed` targets that had failed when a person promoted the rollout, and that have not
    /// been healthy since. Their failures do not fail any gate.
    pub accepted: RoaringBitmap,
    /// Targets on which some service has no healthy instance.
    pub not_serving: RoaringBitmap,
    /// Targets that were assigned the stable release again.
    pub reverted: RoaringBitmap,
    /// The `reverted` targets that were not restored within the rollback's deadline. The rollback
    /// continues with the other targets.
    pub given_up: RoaringBitmap,
    /// The `reverted` targets that are healthy on the stable release, or stopped if there is none.
    pub restored: RoaringBitmap,
    /// The `reverted` targets that reported that they could not run the stable release.
    pub restore_failed: RoaringBitmap,
    /// The `changed` targets that were planned for an earlier wave but changed with the current
    /// one.
    pub late: RoaringBitmap,
    /// Targets that were left out of their wave because they were lost, were cordoned or had no
    /// free ports. A later wave changes those that can be changed by then. The others converge
    /// after the rollout.
    pub left_out: RoaringBitmap,
    /// The `changed` targets whose machines rebooted during the current step, or were lost when it
    /// failed.
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub interrupted: RoaringBitmap,
    /// Set when the rollout ends as deployed or rolled back: the targets that have not confirmed
    /// that outcome. Only they may still have users on the release that was replaced.
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub unreached: RoaringBitmap,
}

/// The evidence of one target's failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedTarget {
    pub target: u32,
    /// Whether the target failed while it was being reverted.
    pub reverting: bool,
    pub failure: TargetFailure,
    pub at: Timestamp,
}

/// Targets that are assigned a release other than the stable one, grouped by release. `None` means
/// that the targets should run nothing.
pub type PreviousAssignments = Vec<(Option<ReleaseId>, RoaringBitmap)>;

/// Progress of one wave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum WaveStatus {
    /// The wave has not begun, or had not finished when the rollout ended.
    Waiting,
    /// The wave's targets are being changed or judged.
    Active,
    Passed,
    Failed,
}

impl WaveStatus {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rollout_state_is_an_end_or_can_be_stopped() {
        for state in RolloutState::ALL {
            let nexts: Vec<_> =
                RolloutState::ALL.into_iter().filter(|next| state.may_become(*next)).collect();
            if state.is_end() {
                assert!(nexts.is_empty(), "{state} is an end but leads to {nexts:?}");
            } else {
                let stops = [RolloutState::RollingBack, RolloutState::Canceled];
                assert!(
                    state == RolloutState::RollingBack
                        || stops.iter().any(|stop| nexts.contains(stop)),
                    "{state} cannot be stopped"
                );
            }
        }
    }
}

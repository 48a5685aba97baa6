//! States, gates and verdicts of a rollout, and the sets of targets that it keeps. Knows nothing of
//! how they are stored.

use std::fmt;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_analysis::Weight;
use utoipa::ToSchema;

use crate::{
    fleet::observation::TargetFailure,
    ids::ReleaseId,
    pipeline_file::Analysis,
    principal::Principal,
    rollout::{Evidence, PauseReason},
    units::{Millis, Timestamp},
};

/// How many failed targets a rollout keeps the evidence of.
pub const FAILURES_KEPT_MAX: usize = 20;

/// The time that a stage has taken is recorded when it has grown by at least this and by
/// [`ELAPSED_SHARE`], and when a deadline is over, so that a new leader goes on from there. What
/// was not recorded then is watched again: a bake or a deadline ends later by at most so much, and
/// never too early. While time decides nothing, such as where a person must act, none is recorded;
/// a deadline that matters only later may then begin anew.
pub const ELAPSED_EVERY: Millis = Millis::from_secs(5);

/// The part of the recorded time, as its divisor, by which it must have grown before it is recorded
/// again.
pub const ELAPSED_SHARE: u64 = 10;

/// State of a rollout. [`RolloutState::may_become`] has the transitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RolloutState {
    /// Waits for its plan, or for what [`RolloutHead::blocked`](super::RolloutHead::blocked) names.
    Blocked,
    /// Changes the first wave, or the first batch where there is no canary.
    Deploying,
    /// Watches the canary, its first wave, for the time of the bake.
    CanaryCheck,
    /// Changes and watches the waves and batches after the first.
    RollingOut,
    /// Assigns the targets that it touched the stable release again.
    RollingBack,
    /// Ended: the release is the environment's stable one.
    Deployed,
    /// Ended: every target that it touched is back on the stable release, or follows when it
    /// connects again.
    RolledBack,
    /// Ended before it changed a target.
    Canceled,
    /// Ended: a rollback took its place.
    Preempted,
    /// Ended with targets that could not go back: a person decides what they run.
    Failed,
}

impl RolloutState {
    /// All states, in the order of a rollout's life.
    pub const ALL: [RolloutState; 10] = [
        RolloutState::Blocked,
        RolloutState::Deploying,
        RolloutState::CanaryCheck,
        RolloutState::RollingOut,
        RolloutState::RollingBack,
        RolloutState::Deployed,
        RolloutState::RolledBack,
        RolloutState::Canceled,
        RolloutState::Preempted,
        RolloutState::Failed,
    ];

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
    pub const fn name(self) -> &'static str {
        match self {
            RolloutState::Blocked => "blocked",
            RolloutState::Deploying => "deploying",
            RolloutState::CanaryCheck => "canary-check",
            RolloutState::RollingOut => "rolling-out",
            RolloutState::RollingBack => "rolling-back",
            RolloutState::Deployed => "deployed",
            RolloutState::RolledBack => "rolled-back",
            RolloutState::Canceled => "canceled",
            RolloutState::Preempted => "preempted",
            RolloutState::Failed => "failed",
        }
    }
}

impl fmt::Display for RolloutState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Direction of a rollout, which decides what guards it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// Moves to a release wave by wave, each judged by its gates.
    Deploy,
    /// Returns to an earlier release at a person's request: skips bakes, ignores freezes, and takes
    /// the place of the rollout at work.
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

/// Settings by which the waves are changed and judged: those of the pipeline file, within the
/// limits of the environment's policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Whether the first wave is a canary whose bake has a state of its own.
    pub canary: bool,
    /// Whether an instance must stop before its successor can start, so that each change costs
    /// availability.
    pub in_place: bool,
    /// Whether a wave is changed in batches of what may be unavailable at once, and not all at
    /// once.
    pub batched: bool,
    /// How long each bake lasts.
    pub bake: Millis,
    /// How long a batch may take to converge.
    pub batch_deadline: Millis,
    /// How long a batch may take to go back. By the releases that it goes between, of which the
    /// stable one may be the slower.
    pub rollback_deadline: Millis,
    /// How many targets may be unavailable at once while rolling back.
    pub rollback_max_unavailable: u32,
    /// Whether the release cannot be rolled back automatically: a failing verdict pauses the
    /// rollout instead.
    pub irreversible: bool,
    /// Why traffic is not split between the two releases. None where it is.
    pub unsplit: Option<Unsplit>,
    /// How split traffic is judged.
    pub analysis: Analysis,
    /// Whether a region that is unhealthy beforehand is not entered. That is so where the pipeline
    /// file names the regions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_regions: bool,
}

/// Why a rollout splits no traffic, so that its release is not judged by users' requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unsplit {
    /// A rollback goes to a release that was judged before.
    Rollback,
    /// No release ran before, so there is nothing to compare with.
    FirstDeploy,
    /// The stable release is deployed once more.
    SameRelease,
    /// The strategy is `rolling`.
    Rolling,
    /// No service of the release speaks HTTP.
    NoHttp,
    /// Its HTTP services start in place or have fixed ports.
    InPlace,
    /// The old release has none of its HTTP services in a form that can keep running beside it.
    OldRelease,
}

/// One step of a wave. It ends when its checks have passed, and then its own gate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The gate that watches the targets throughout the step.
    pub gate: Gate,
    /// The gates that run side by side during the step.
    pub checks: Vec<Gate>,
    /// The new release's share of the region's traffic. Zero where traffic is not split.
    pub weight: Weight,
}

/// A condition that a release must meet. The first five each lead a [`Step`]; the others are checks
/// within one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Gate {
    /// The `before` task succeeds. No target has changed yet.
    Before,
    /// The `after` task succeeds.
    After,
    /// The wave's targets become healthy within the deadline, but for as many as may fail.
    Convergence,
    /// They stay healthy while HTTP gates check them, before they get more traffic.
    Check,
    /// They stay healthy for the time of the bake.
    Bake,
    /// The new release serves its users as well as the old one does.
    Analysis,
    /// The HTTP gate at this place in the `gates` of the pipeline file.
    Http(u8),
    /// The Prometheus gate at this place in the `gates` of the pipeline file.
    Prometheus(u8),
    /// The command gate at this place in the `gates` of the pipeline file.
    Command(u8),
}

impl Gate {
    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Gate::Convergence => "convergence",
            Gate::Check => "check",
            Gate::Bake => "bake",
            Gate::Analysis => "analysis",
            Gate::Http(_) => "http",
            Gate::Prometheus(_) => "prometheus",
            Gate::Before => "before",
            Gate::After => "after",
            Gate::Command(_) => "command",
        }
    }

    /// Whether the run of a task decides it.
    pub const fn is_task(self) -> bool {
        matches!(self, Gate::Before | Gate::After | Gate::Command(_))
    }

    /// Its place in the `gates` of the pipeline file, if the leader makes its requests.
    pub const fn place(self) -> Option<u8> {
        if let Gate::Http(place) | Gate::Prometheus(place) = self { Some(place) } else { None }
    }
}

/// Conclusion of a gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The rollout goes on.
    Pass,
    /// The rollout goes back, or pauses where its release is irreversible.
    Fail,
    /// The release looks worse, but that is not proven. It loses its traffic, and the rollout waits
    /// for a person.
    Suspect,
    /// Data is missing. The release keeps its traffic, and the rollout waits for a person.
    Inconclusive,
    /// A person promoted the rollout: it goes on, whatever the gate would have concluded.
    Overridden,
}

impl Verdict {
    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Verdict::Pass => "pass",
            Verdict::Fail => "fail",
            Verdict::Suspect => "suspect",
            Verdict::Inconclusive => "inconclusive",
            Verdict::Overridden => "overridden",
        }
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

/// Targets of a rollout by what happened to them. Each field is a set of target numbers.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct TargetSets {
    /// Assigned the release by this rollout.
    pub changed: RoaringBitmap,
    /// Had no healthy instance before this rollout, or the one that it preempted, touched them, and
    /// have not been healthy since.
    pub down_before: RoaringBitmap,
    /// At risk when this rollout began, because of the one that it preempted or as stragglers, and
    /// not healthy since. See [`crate::rollout::availability`].
    pub disturbed: RoaringBitmap,
    /// Of `changed`: run the release and are healthy.
    pub healthy: RoaringBitmap,
    /// Of `changed`: reported that they could not run the release, or are no longer healthy.
    pub failed: RoaringBitmap,
    /// Of `changed`: had failed when a person promoted the rollout, and have not been healthy
    /// since. No gate fails by them.
    pub accepted: RoaringBitmap,
    /// Have a service without a healthy instance.
    pub not_serving: RoaringBitmap,
    /// Assigned the stable release again.
    pub reverted: RoaringBitmap,
    /// Of `reverted`: were not restored within the rollback's deadline. The others go back all the
    /// same.
    pub given_up: RoaringBitmap,
    /// Of `reverted`: healthy on the stable release, or stopped where there is none.
    pub restored: RoaringBitmap,
    /// Of `reverted`: reported that they could not run the stable release.
    pub restore_failed: RoaringBitmap,
    /// Of `changed`: planned for an earlier wave and changed with the present one.
    pub late: RoaringBitmap,
    /// Left out of their wave, since they were lost, cordoned or without free ports. A later wave
    /// changes those that can be changed by then, the others converge after the rollout.
    pub left_out: RoaringBitmap,
}

/// The evidence of one target's failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedTarget {
    pub target: u32,
    /// Whether it failed while going back.
    pub reverting: bool,
    pub failure: TargetFailure,
    pub at: Timestamp,
}

/// Targets that are assigned another release than the stable one, by release; `None` where they
/// should run nothing.
pub type PreviousAssignments = Vec<(Option<ReleaseId>, RoaringBitmap)>;

/// Progress of one wave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WaveStatus {
    /// Not begun, or not finished before the rollout ended.
    Waiting,
    /// Being changed or judged.
    Active,
    Passed,
    Failed,
}

impl WaveStatus {
    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            WaveStatus::Waiting => "waiting",
            WaveStatus::Active => "active",
            WaveStatus::Passed => "passed",
            WaveStatus::Failed => "failed",
        }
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

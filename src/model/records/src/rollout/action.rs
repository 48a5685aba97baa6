//! The commands for rollouts and deployments.

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_pipeline_file::PipelineFile;
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, ReleaseId, RolloutId},
    units::Millis,
};

use super::{
    DeployOptions, Evidence, Purpose, RolloutHead, TrafficEvidence, Verdict,
    plan::{Plan, PlanBasis},
    processes::ProcessEvidence,
    watch::WatchStep,
};
use crate::{
    accessory::ApplyAccessory, failing_requests::LastMinute, gate::Gate, rejection::Rejection,
};

/// Actions on rollouts. The rollout's actor proposes them, unless a variant says otherwise. They
/// are rejected once the rollout has ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RolloutAction {
    /// Creates a rollout of a release to an environment: `rollout.created`. The rollout waits until
    /// nothing blocks it, and then for its plan. Proposed by users.
    Create {
        environment: EnvironmentName,
        release: ReleaseId,
        purpose: Purpose,
        why: Option<String>,
        /// Digest of the plan that the user approved. If the actual plan differs, the rollout ends
        /// as canceled.
        if_plan: Option<Digest>,
        /// Deploys the release although it is quarantined in another environment. Needs `why`.
        force: bool,
        #[serde(default)]
        options: DeployOptions,
    },
    /// Creates a release from the artifact of `release` and the run-time settings of `file`, and
    /// creates a rollout for it: `release.created`, `rollout.created`. Proposed by users. Rejected
    /// unless `release` is the environment's stable release, no rollout is open, and the build
    /// phases are unchanged. The new release keeps the secret versions of `release`.
    Reconfigure {
        environment: EnvironmentName,
        release: ReleaseId,
        file: Box<PipelineFile>,
        why: Option<String>,
        #[serde(default)]
        options: DeployOptions,
    },
    /// Creates a release of an accessory, and a rollout for it: `release.created`,
    /// `rollout.created`. Proposed by users.
    ApplyAccessory(Box<ApplyAccessory>),
    /// Creates releases and rollouts for the accessories that a waiting deploy needs and that do
    /// not run: `release.created`, `rollout.created`. Cancels the deploy if one is refused.
    StartAccessories { rollout: RolloutId },
    /// Begins the rehearsal of a deploy that waits for nothing else: `rollout.rehearsal-started`,
    /// or `rollout.rehearsed` if it cannot have one. Ends a rollout that only rehearses, once it
    /// has the outcome: `rollout.canceled`.
    Rehearse { rollout: RolloutId },
    /// Asks for the snapshots that a waiting deploy needs. Appends no event.
    TakeSnapshots { rollout: RolloutId },
    /// Lets the old release of a switch start again, because its migration waits for a person:
    /// `rollout.hold-ended`.
    EndHold { rollout: RolloutId },
    /// Starts a rollout that is no longer blocked, with the given plan: `rollout.started`.
    Start {
        rollout: RolloutId,
        plan: Box<Plan>,
        /// Revisions of the state from which the plan was made. The action is rejected if later
        /// changes have invalidated the plan, or if another environment now runs the pipeline on
        /// one of the targets. Targets that joined since do not invalidate the plan.
        basis: PlanBasis,
        /// Random bytes for the split of traffic.
        secret: Digest,
        /// The deployment's requests in the last minute. None if the leader cannot know them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        recent: Option<LastMinute>,
    },
    /// Cancels a rollout for which no plan can be made, with the rejection as the reason:
    /// `rollout.canceled`.
    Reject { rollout: RolloutId, rejection: Box<Rejection> },
    /// Assigns the release to targets of the current wave: `rollout.targets-assigned`. Rejected if
    /// more targets would be unavailable than allowed, or if a target is cordoned or belongs to
    /// another wave.
    AssignTargets {
        rollout: RolloutId,
        targets: RoaringBitmap,
        /// Targets of the wave that are left out because their agents are not connected.
        left_out: RoaringBitmap,
    },
    /// Records how long the current step has been watched, so that a new leader can continue from
    /// that time.
    RecordElapsed {
        rollout: RolloutId,
        /// The wave that was watched.
        wave: u32,
        /// The step of that wave.
        step: u32,
        /// [`RolloutHead::clock_starts`], which tells the batches and tries of a step apart.
        #[serde(rename = "targets_assigned")]
        clock_starts: u64,
        /// Total time at this step.
        elapsed: Millis,
    },
    /// Records the verdict of one gate of the current step: `rollout.gate-judged`.
    ///
    /// Once all gates have passed, the rollout moves to the next step or wave, or ends. Traffic
    /// shifts in the same command: `rollout.traffic-shifted`. A failing verdict rolls the rollout
    /// back, except that a rollback ends as failed and an irreversible rollout pauses. A passing
    /// verdict is rejected if the targets no longer meet its condition.
    RecordVerdict {
        rollout: RolloutId,
        wave: u32,
        step: u32,
        gate: Gate,
        verdict: Verdict,
        evidence: Evidence,
    },
    /// Begins the round of analysis that follows the round `after`, at the traffic share of the
    /// current step. Rejected if `after` is not the latest round.
    BeginRound { rollout: RolloutId, after: u32 },
    /// Takes a step of the watch, also after the rollout has ended: `rollout.withdrawn`,
    /// `rollout.targets-reverted`, `rollout.withdrawal-ended`, `rollout.watch-alerted`,
    /// `rollout.watch-failed`, `rollout.probation-ended`. Rejected unless the watch has taken
    /// `after` steps.
    Watch {
        rollout: RolloutId,
        #[serde(default)]
        after: u32,
        #[serde(default, rename = "next")]
        step: WatchStep,
    },
    /// Ends a bake that has its evidence after `duration`: `rollout.bake-changed`. The command of
    /// version 0.2.0 names no bake, and is rejected.
    #[serde(alias = "RefitBake")]
    ShortenBake {
        rollout: RolloutId,
        #[serde(default)]
        wave: u32,
        #[serde(default)]
        step: u32,
        #[serde(default)]
        duration: Millis,
    },
    /// Passes the analysis because the release ends an outage, and ends the bake after `elapsed`:
    /// `rollout.gate-judged`, `rollout.bake-changed`.
    PassFix {
        rollout: RolloutId,
        wave: u32,
        step: u32,
        elapsed: Millis,
        evidence: Box<TrafficEvidence>,
    },
    /// Moves another target into the first wave, and repeats that wave: `rollout.wave-started`.
    /// Rejected unless all targets of the wave have left the environment.
    ReplaceCanary { rollout: RolloutId },
    /// Adds a warning about the release's processes: `rollout.warned`.
    Warn { rollout: RolloutId, warning: ProcessEvidence },
    /// Records where the content store has the errors that only the new release printed. Accepted
    /// even after the rollout has ended.
    RecordNewErrors { rollout: RolloutId, errors: Option<Digest> },
    /// Assigns the stable release again to targets that the rollout touched:
    /// `rollout.targets-reverted`. Rejected if the rollout is not rolling back, or if more targets
    /// would be unavailable than allowed.
    RevertTargets { rollout: RolloutId, targets: RoaringBitmap },
    /// Ends a rollout that is rolling back. It ends as rolled back, or as failed if some connected
    /// targets are not restored. Rejected until every touched target has been reverted. An end as
    /// failed is also rejected before the rollback's deadline.
    FinishRollback {
        rollout: RolloutId,
        /// Targets whose agents are not connected; they converge when they return.
        unreachable: RoaringBitmap,
    },
    /// Pauses a rollout before its next change: `rollout.paused`. Proposed by users. Rejected while
    /// the rollout is rolling back.
    Pause { rollout: RolloutId, why: Option<String> },
    /// Resumes a paused rollout: `rollout.resumed`. Proposed by users.
    Resume { rollout: RolloutId },
    /// Stops a rollout and reverts its changed targets: `rollout.abort-requested`. Also puts
    /// automatic deploys on hold. Proposed by users.
    Abort { rollout: RolloutId, why: Option<String> },
    /// Passes the current gate without waiting. Proposed by users. Rejected while targets are not
    /// healthy, unless the user forces it and gives a reason. If an irreversible release failed in
    /// the middle of a wave, the rollout continues with that wave: `rollout.resumed`.
    ///
    /// Also ends a withdrawal, even after the rollout has ended: `rollout.release-kept`. For a
    /// deploy that waits for its rehearsal, it skips that, and needs a reason: `rollout.rehearsed`.
    /// After the rehearsal, it accepts the plan: `rollout.plan-accepted`.
    Promote { rollout: RolloutId, force: bool, why: Option<String> },
    /// Skips the current bake and all later ones: `rollout.bakes-skipped`. Proposed by users, with
    /// a reason. With `force`, it also passes the current gate as a forced promotion does.
    SkipBakes { rollout: RolloutId, force: bool, why: Option<String> },
}

impl RolloutHead {
    /// The command that records a verdict of `gate` in the current step.
    pub fn verdict_of(&self, gate: Gate, verdict: Verdict, evidence: Evidence) -> RolloutAction {
        RolloutAction::RecordVerdict {
            rollout: self.id,
            wave: self.wave,
            step: self.step,
            gate,
            verdict,
            evidence,
        }
    }

    /// The command that records that the current step has been watched for `elapsed`.
    pub fn watched_for(&self, elapsed: Millis) -> RolloutAction {
        let wave = self.wave;
        let step = self.step;
        let clock_starts = self.clock_starts();
        RolloutAction::RecordElapsed { rollout: self.id, wave, step, clock_starts, elapsed }
    }
}

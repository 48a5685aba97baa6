//! The API's view of a rollout: waves with the states of their targets, gate, reason for waiting,
//! verdicts and failures.

pub mod evidence;
pub mod next_step;
pub mod plan;
pub mod rehearsal;
pub mod requests;
pub mod review;
pub mod task;
pub mod wait;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_records::{
    fleet::observation::Progress,
    gate::Gate,
    rollout::{
        BlockReason, Deployment, Evidence, Purpose, Rollout, RolloutCounts, RolloutHead,
        RolloutState, SplitPhase, TrafficEvidence, Verdict, VerdictRecord, WaitReason, WaveStatus,
    },
};
use utoipa::ToSchema;

use self::{
    evidence::EvidenceView, next_step::next_step, plan::TimingView, rehearsal::RehearsalView,
    task::TaskView, wait::RolloutWait,
};
use crate::{
    access::protection::StatementView,
    build::millis,
    fleet::{failure::FailedTargetView, health::HealthView, targets::TargetSet},
    open::Open,
    processes::RolloutWarningView,
    reason,
    remedy::RemedyView,
    traffic::domain::AddressesView,
    traffic::{
        ArmView, GateKind, RolloutTrafficView, SplitView, StepView, TrafficEvidenceView,
        judgment::{self, Compared},
        watch::WatchView,
    },
};

/// Deploy of a release to an environment, or return to an earlier one.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RolloutView {
    /// Id, such as `r7`.
    pub id: String,
    /// Name of the pipeline.
    pub pipeline: String,
    /// Name of the environment.
    pub environment: String,
    /// Release to deploy.
    pub release: String,
    /// The environment's stable release when the rollout started. A failed rollout returns to it.
    pub stable: Option<String>,
    /// Whether this is a deploy or a rollback.
    #[schema(value_type = Purpose)]
    pub purpose: Open<Purpose>,
    /// State of the rollout.
    #[schema(value_type = RolloutState)]
    pub state: Open<RolloutState>,
    /// Whether the state is final.
    pub ended: bool,
    /// What the rollout is waiting for. While it is `blocked`, this is a clause that says what
    /// blocks it. Null after it has ended, unless it ended as `failed`.
    pub waits_for: Option<String>,
    /// Stable code of the reason for waiting, such as `convergence`, `paused` or `frozen`.
    pub wait_code: Option<String>,
    /// Whether the rollout waits for a person to resume, promote or abort it. Also true once it
    /// has `failed`, until the deployment is repaired.
    pub needs_person: bool,
    /// What ends the wait, in a sentence. Not set in lists, or if the rollout only needs time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The remedies that `hint` names, best first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<RemedyView>,
    /// Sentence that says what happens next automatically. Null if nothing does.
    pub next_step: Option<String>,
    /// The pause, if the rollout is paused.
    pub paused: Option<PauseView>,
    /// Number of targets.
    pub total: u32,
    /// Targets by state.
    pub counts: Counts,
    /// The targets that had not confirmed the outcome when the rollout ended as deployed or rolled
    /// back, and may have kept users on the replaced release. Null in lists, and if there are none.
    #[serde(default)]
    pub unreached: Option<TargetSet>,
    /// Current health of the deployment, as long as this rollout's release is the stable one. Null
    /// in lists.
    pub health: Option<HealthView>,
    /// One sentence for each secret whose pinned version was revoked, so that the current version
    /// is used instead. Empty in lists.
    pub replaced_secrets: Vec<String>,
    /// Whether the release is quarantined in the environment now; null in lists.
    pub quarantined: Option<bool>,
    /// Number of the current wave, from 1.
    pub wave: u32,
    /// Number of waves. 0 until the rollout has started.
    pub wave_count: u32,
    /// Number of the current step within the wave, from 1.
    pub step: u32,
    /// Main gate of the current step. Null after the last step.
    pub gate: Option<GateView>,
    /// Gates of the current step that have not passed yet.
    #[schema(value_type = Vec<GateKind>)]
    pub checks: Vec<Open<GateKind>>,
    /// Sentence that says what was not judged, and why; null if nothing was left out.
    pub not_judged: Option<String>,
    /// Traffic split and metrics. Null unless the deployment's current split belongs to this
    /// rollout.
    pub traffic: Option<RolloutTrafficView>,
    /// Whether this is a rollback that has already moved all traffic to its release, even if
    /// targets are still being changed.
    pub traffic_returned: bool,
    /// Watch over the release after it reached all users. Null before that, and once it is over.
    pub watch: Option<WatchView>,
    /// Waves in order; empty in lists.
    pub waves: Vec<WaveView>,
    /// Verdicts of the gates so far.
    pub verdicts: Vec<VerdictView>,
    /// Findings about the release's processes that did not stop the rollout.
    #[serde(default)]
    pub warnings: Vec<RolloutWarningView>,
    /// Whether a release printed errors that began with the rollout. `/v1/rollouts/{id}/errors`
    /// lists them.
    #[serde(default)]
    pub has_new_errors: bool,
    /// First failures of targets; empty in lists.
    pub failures: Vec<FailedTargetView>,
    /// Up to ten targets that are being changed and are not healthy yet. The target that has gone
    /// longest without a report comes first. Empty in lists.
    pub slowest: Vec<SlowTargetView>,
    /// Number of targets that may be unavailable at once.
    pub max_unavailable: u32,
    /// Number of failed targets, among those changed so far, that the current wave tolerates.
    pub max_failures: u64,
    /// Minimum durations of the rollout and of reverting it. Null in lists.
    pub timing: Option<TimingView>,
    /// Whether a failing gate pauses the rollout instead of rolling back.
    pub irreversible: bool,
    /// Id of the rollback that replaced this rollout.
    pub preempted_by: Option<String>,
    /// The approvals that the rollout has received.
    #[serde(default)]
    pub approvals: Vec<StatementView>,
    /// Number of approvals that the rollout still needs. 0 in lists.
    #[serde(default)]
    pub approvals_missing: u32,
    /// Who allowed the rollout to start during a freeze, and why.
    pub freeze_override: Option<StatementView>,
    /// Who told the rollout to skip all bakes, and why.
    pub bakes_skipped: Option<StatementView>,
    /// The rehearsal of its migration. Null without a migration, and before the rehearsal begins.
    #[serde(default)]
    pub rehearsal: Option<RehearsalView>,
    /// Whether automatic deploys are on hold, and this rollout does not end the hold.
    #[serde(default)]
    pub hold_stays: bool,
    /// Names a database file that the new instances lose if the rollout is aborted or rolled back.
    #[serde(default)]
    pub data_at_risk: Option<String>,
    /// Where users reach the deployment now. Null in lists, and unless the rollout is deployed.
    pub addresses: Option<AddressesView>,
    /// The runs of the rollout's tasks that the server still keeps, oldest first. Empty in lists.
    #[serde(default)]
    pub tasks: Vec<TaskView>,
    /// Reason for the request, or for the rollback.
    pub why: Option<String>,
    /// Principal that requested the rollout.
    pub by: String,
    /// Time of the request.
    pub created_at: u64,
    /// Time of the first change.
    pub started_at: Option<u64>,
    /// Time at which the rollout ended.
    pub ended_at: Option<u64>,
    /// Revision, also sent as `ETag`.
    pub revision: u64,
}

/// Target that is being changed and is not healthy yet.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SlowTargetView {
    /// Name of the target.
    pub target: String,
    /// The target's progress toward the release. Null until it has reported on that release.
    #[schema(value_type = Option<Progress>)]
    pub progress: Option<Open<Progress>>,
    /// Time of that report.
    pub since: Option<u64>,
    /// The problem that delays the target, such as the error of its last probe.
    pub problem: Option<String>,
}

/// Result of rotating a secret in one deployment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RotationView {
    /// The rollout of the new version. Null if the rotation is queued, or was not needed.
    pub rollout: Option<RolloutView>,
    /// Whether the rotation starts by itself once the open rollouts have ended.
    pub queued: bool,
}

/// Pause of a rollout.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PauseView {
    /// Reason for the pause, if one was given.
    pub why: Option<String>,
    /// Principal that paused the rollout.
    pub by: String,
    /// Time of the pause.
    pub at: u64,
}

/// Targets by state. Each target is counted in one of `waiting`, `changing`, `healthy`, `failed`,
/// `reverting` and `restored`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Counts {
    /// Not changed yet.
    pub waiting: u64,
    /// Being changed, not healthy yet.
    pub changing: u64,
    /// Healthy on the release.
    pub healthy: u64,
    /// Failed to run the release, or no longer healthy.
    pub failed: u64,
    /// Being reverted to the stable release.
    pub reverting: u64,
    /// Back on the stable release.
    pub restored: u64,
    /// Skipped because they were lost, cordoned or had no free ports. These targets are also
    /// included in the other counts.
    pub left_out: u64,
}

impl Counts {
    /// The counts over all targets, computed from the totals in the rollout's head.
    fn of_all(rollout: &Rollout) -> Self {
        let RolloutCounts { changed, reverted, restored, left_out, .. } = rollout.counts;
        let counts = &rollout.counts;
        let forward = changed.saturating_sub(counts.changed_reverted);
        let healthy = counts.healthy.saturating_sub(counts.healthy_reverted);
        let failed = counts.failed.saturating_sub(counts.failed_reverted);
        Self {
            waiting: u64::from(rollout.plan.total).saturating_sub(forward + reverted),
            changing: forward.saturating_sub(failed + healthy),
            healthy,
            failed,
            reverting: reverted.saturating_sub(restored),
            restored,
            left_out,
        }
    }

    /// Counts the targets of `within` by their state in the rollout.
    pub fn of(rollout: &Rollout, within: &RoaringBitmap) -> Self {
        let sets = &rollout.sets;
        let changed = &sets.changed & within;
        let reverted = &sets.reverted & within;
        let forward = &changed - &reverted;
        let failed = &forward & &sets.failed;
        let healthy = &(&forward & &sets.healthy) - &failed;
        let restored = &reverted & &sets.restored;
        Self {
            waiting: within.len() - forward.len() - reverted.len(),
            changing: forward.len() - failed.len() - healthy.len(),
            healthy: healthy.len(),
            failed: failed.len(),
            reverting: reverted.len() - restored.len(),
            restored: restored.len(),
            left_out: (&(&sets.left_out - &sets.changed) & within).len(),
        }
    }
}

/// Condition that must be met before the rollout continues.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct GateView {
    /// Kind of the gate.
    #[schema(value_type = GateKind)]
    pub gate: Open<GateKind>,
    /// Time spent at this gate, as last recorded. While a bake or deadline runs, the value is
    /// recorded whenever it has grown by both 5 s and 10%.
    pub elapsed_ms: u64,
    /// Duration of the bake, or time allowed for targets to become healthy. 0 for a check.
    pub limit_ms: u64,
}

/// Targets that are changed together.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct WaveView {
    /// Number of the wave, from 1.
    pub number: u32,
    /// Region of the targets, if the rollout changes one region at a time.
    pub region: Option<String>,
    /// Progress of the wave.
    #[schema(value_type = WaveStatus)]
    pub state: Open<WaveStatus>,
    /// Targets of the wave.
    pub targets: TargetSet,
    /// Targets by state.
    pub counts: Counts,
    /// Targets that failed.
    pub failed: TargetSet,
    /// Steps in order.
    pub steps: Vec<StepView>,
}

/// Verdict of a gate.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct VerdictView {
    /// Number of the wave, from 1.
    pub wave: u32,
    /// Number of the step within the wave, from 1.
    pub step: u32,
    /// Kind of the gate.
    #[schema(value_type = GateKind)]
    pub gate: Open<GateKind>,
    /// Outcome of the gate.
    #[schema(value_type = Verdict)]
    pub verdict: Open<Verdict>,
    /// Evidence for the verdict, as text.
    pub evidence: String,
    /// The numbers and names behind `evidence`.
    #[schema(value_type = EvidenceView)]
    pub details: Open<EvidenceView>,
    /// Traffic metrics of both releases, if the verdict is based on users' requests.
    pub traffic: Option<TrafficEvidenceView>,
    /// Principal that recorded the verdict.
    pub by: String,
    /// Time of the verdict.
    pub at: u64,
}

impl RolloutView {
    /// Adds the traffic split of `deployment`, as far as `rollout` caused it.
    pub fn add_split(&mut self, rollout: &RolloutHead, deployment: Option<&Deployment>) {
        let Some((deployment, split)) =
            deployment.and_then(|deployment| Some((deployment, deployment.split.as_ref()?)))
        else {
            return;
        };
        let shown = if split.rollout == rollout.id { SplitView::present(deployment) } else { None };
        self.traffic = shown.map(|split| RolloutTrafficView { split, new: None, old: None });
        self.traffic_returned = rollout.purpose == Purpose::Rollback
            && rollout.id > split.rollout
            && (&split.phase, &split.old) == (&SplitPhase::Withdrawn, &rollout.release);
    }

    /// Adds the gateways' measurements from the running bake.
    pub fn add_figures(&mut self, rollout: &RolloutHead, measured: Option<&TrafficEvidence>) {
        if let Some((traffic, measured)) = self.traffic.as_mut().zip(measured) {
            (traffic.new, traffic.old) =
                Some(ArmView::both(&measured.assessment, &Compared::of(rollout))).unzip();
        }
    }

    /// The rollout without waves, failures and timing. Reads none of its targets; see
    /// [`Rollout::without_targets`].
    pub fn brief(rollout: &Rollout, wait: Option<RolloutWait>) -> Self {
        let wait = Wait::of(rollout, wait);
        let needs_person = wait.as_ref().is_some_and(|wait| wait.needs_person);
        let at_gate = rollout.state.is_forward();
        let limit = if rollout.gate == Gate::Convergence {
            rollout.settings.batch_deadline
        } else {
            rollout.step_duration()
        };
        let compared = &Compared::of(rollout);

        Self {
            id: rollout.id.to_string(),
            pipeline: rollout.pipeline.to_string(),
            environment: rollout.environment.to_string(),
            release: rollout.release.to_string(),
            stable: rollout.stable.as_ref().map(ToString::to_string),
            purpose: Open::Known(rollout.purpose),
            state: Open::Known(rollout.state),
            ended: rollout.state.is_end(),
            wait_code: wait.as_ref().map(|wait| wait.code.to_owned()),
            needs_person,
            hint: None,
            remedies: Vec::new(),
            next_step: if needs_person { None } else { next_step(rollout) },
            waits_for: wait.map(|wait| wait.text),
            paused: rollout.paused.as_ref().map(|pause| PauseView {
                why: reason::pause(&pause.reason, compared),
                by: pause.by.to_string(),
                at: pause.at.0,
            }),
            total: rollout.plan.total,
            counts: Counts::of_all(rollout),
            unreached: None,
            health: None,
            replaced_secrets: Vec::new(),
            quarantined: None,
            wave: rollout.wave + 1,
            wave_count: rollout.plan.waves.len() as u32,
            step: rollout.step + 1,
            checks: if at_gate {
                rollout.pending.iter().copied().map(|gate| Open::Known(gate.into())).collect()
            } else {
                Vec::new()
            },
            warnings: RolloutWarningView::all(rollout),
            has_new_errors: rollout.findings.new_errors.is_some(),
            not_judged: judgment::not_judged(rollout),
            traffic: None,
            traffic_returned: false,
            watch: None,
            gate: at_gate.then(|| GateView {
                gate: Open::Known(rollout.gate.into()),
                elapsed_ms: rollout.elapsed.0,
                limit_ms: limit.0,
            }),
            waves: Vec::new(),
            verdicts: rollout.verdicts.iter().map(|kept| verdict(kept, compared)).collect(),
            failures: Vec::new(),
            slowest: Vec::new(),
            max_unavailable: rollout.plan.max_unavailable,
            max_failures: rollout.max_failures(),
            timing: None,
            irreversible: rollout.settings.irreversible,
            preempted_by: rollout.preempted_by.map(|id| id.to_string()),
            approvals: rollout.clearance.approvals.iter().map(Into::into).collect(),
            approvals_missing: 0,
            freeze_override: rollout.clearance.freeze_override.as_ref().map(Into::into),
            bakes_skipped: rollout.clearance.bakes_skipped.as_ref().map(Into::into),
            rehearsal: RehearsalView::of(rollout),
            hold_stays: false,
            data_at_risk: None,
            addresses: None,
            tasks: Vec::new(),
            why: reason::why(rollout),
            by: rollout.by.to_string(),
            created_at: rollout.created_at.0,
            started_at: millis(rollout.started_at),
            ended_at: millis(rollout.ended_at),
            revision: rollout.revision,
        }
    }
}

/// A wait reason, prepared for display.
struct Wait {
    /// Phrase that completes "waits for", or a clause that says what blocks the rollout.
    text: String,
    /// Stable code, for programs.
    code: &'static str,
    /// Whether only a person can end the wait.
    needs_person: bool,
}

impl Wait {
    /// What an open rollout waits for, or why a failed rollout needs a person.
    fn of(rollout: &Rollout, wait: Option<RolloutWait>) -> Option<Self> {
        if rollout.state == RolloutState::Failed {
            return Some(Self {
                text: reason::failed(rollout),
                code: "failed",
                needs_person: true,
            });
        }

        Some(match wait? {
            RolloutWait::Reason(wait) => Self {
                text: wait_text(rollout, &wait),
                code: wait.code(),
                needs_person: wait.needs_person(),
            },
            RolloutWait::BehindPaused(id) => Self {
                text: format!("rollout {id} is paused in this environment, and waits for a person"),
                code: "rollout",
                needs_person: false,
            },
            RolloutWait::ActorFailing(failure) => Self {
                text: reason::actor_failure(&failure),
                code: "actor-failing",
                needs_person: false,
            },
        })
    }
}

/// The words of `wait`, with the figures that a person needs to accept a plan.
fn wait_text(rollout: &Rollout, wait: &WaitReason) -> String {
    let text = reason::wait(wait, &Compared::of(rollout));
    if *wait == WaitReason::Blocked(BlockReason::RehearsalDoubts)
        && let Some(rehearsal) = RehearsalView::of(rollout)
    {
        return format!("{text}, because {}", rehearsal.doubts.join(", and "));
    }
    text
}

fn verdict(kept: &VerdictRecord, compared: &Compared) -> VerdictView {
    VerdictView {
        wave: kept.wave + 1,
        step: kept.step + 1,
        gate: Open::Known(kept.gate.into()),
        verdict: Open::Known(kept.verdict),
        evidence: reason::evidence(&kept.evidence, compared),
        details: Open::Known(EvidenceView::of(&kept.evidence)),
        traffic: match &kept.evidence {
            Evidence::Traffic(traffic) => Some(TrafficEvidenceView::of(traffic, compared)),
            _ => None,
        },
        by: kept.by.to_string(),
        at: kept.at.0,
    }
}

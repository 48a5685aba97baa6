//! Compares the processes of a rollout's releases. This needs no requests, so it also judges
//! workers. The evidence is never strong enough for a rollback: it warns, or pauses the rollout.
//!
//! - `sample`: which targets are asked
//! - `readings`, `tally`: what the leader has gathered during the bakes
//! - `errors`: which errors are new
//! - `error_rate`, `work`, `resources`: the signals
//!
//! A new signal is a [`Signal`] in [`SIGNALS`], and a variant of `ProcessSymptom`.

mod error_rate;
mod errors;
mod readings;
mod resources;
mod sample;
mod tally;
mod work;

use swell_pipeline_file::{AnalysisMode, Resources};
use swell_records::{
    gate::Gate,
    rollout::{
        Deployment, Evidence, Rollout, RolloutAction, RolloutHead, RolloutState, SplitPhase,
        Verdict,
        processes::{ProcessEvidence, ProcessSymptom},
    },
};
use swell_values::{
    ids::{RolloutId, ServiceName},
    units::{Millis, Timestamp},
};

use self::readings::Bake;
pub use self::{errors::new_errors, readings::ProcessReadings, sample::Sample, tally::Requests};

/// Looks for one way in which the processes of a service are worse.
type Signal = fn(&Bake<'_>, &ServiceName) -> Option<ProcessSymptom>;

const SIGNALS: [Signal; 4] =
    [error_rate::frequent_errors, work::less_work, resources::more_cpu, resources::growing_memory];

/// How long new errors are still collected after a deploy, since some faults need time or load.
const OBSERVED_AFTER_DEPLOY: Millis = Millis::from_secs(600);

/// The same after any other end. It is long enough for agents to reconnect to a new leader.
const OBSERVED_AFTER_ROLLBACK: Millis = Millis::from_secs(60);

/// A release may get its first users this long after its deploy.
const OBSERVED_IN_TROUBLE: Millis = Millis::from_secs(3 * 24 * 3600);

/// Agents have answered by this time of a bake, unless they cannot.
const REPORTS_DUE: Millis = Millis::from_secs(3);

/// The deployed rollout whose new errors are collected at `now`, although it may have ended long
/// ago: its watch goes on, or requests fail.
pub fn observed_late(deployment: &Deployment, now: Timestamp) -> Option<RolloutId> {
    let last = deployment.history.first().filter(|past| past.end == RolloutState::Deployed)?;
    let is_watched =
        deployment.split.as_ref().is_some_and(|split| split.phase != SplitPhase::Withdrawn);
    let is_recent = now.since(last.at) < OBSERVED_IN_TROUBLE && deployment.rollout.is_none();
    (is_recent && (is_watched || deployment.failing.is_some())).then_some(last.rollout)
}

/// Whether the new errors of `rollout` are collected at `now`, whatever its deployment does.
pub fn is_observed(rollout: &RolloutHead, now: Timestamp) -> bool {
    let is_deployed = rollout.state == RolloutState::Deployed;
    let limit = if is_deployed { OBSERVED_AFTER_DEPLOY } else { OBSERVED_AFTER_ROLLBACK };
    rollout.ended_at.is_none_or(|at| now.since(at) < limit)
}

/// Whether the signals apply to `rollout` now.
pub fn is_baking(rollout: &RolloutHead) -> bool {
    rollout.state.is_forward() && rollout.gate == Gate::Bake && rollout.paused.is_none()
}

/// The pause or the new warning that follows from `readings`. Missing reports delay nothing.
pub fn next_action(
    rollout: &Rollout,
    sample: &Sample,
    readings: &ProcessReadings,
) -> Option<RolloutAction> {
    let bake = Bake::new(rollout, sample, readings);
    let mut found = Vec::new();
    for service in readings.services() {
        let symptoms = SIGNALS.iter().filter_map(|signal| signal(&bake, service));
        found.extend(symptoms.map(|symptom| ProcessEvidence { service: service.clone(), symptom }));
    }
    found.retain(|evidence| !is_accepted(rollout, evidence));

    if let Some(evidence) = found.iter().find(|evidence| pauses(rollout, evidence.symptom)) {
        let evidence = Evidence::Process(evidence.clone());
        return Some(rollout.verdict_of(Gate::Bake, Verdict::Suspect, evidence));
    }
    let warning = found.into_iter().find(|evidence| rollout.findings.accepts(evidence))?;
    Some(RolloutAction::Warn { rollout: rollout.id, warning })
}

/// Whether the bake must not end early, because an old worker was working and the new one has not
/// shown work yet, or because a new error is being printed and its rate is not known yet.
pub fn needs_time(rollout: &Rollout, sample: &Sample, readings: &ProcessReadings) -> bool {
    let bake = Bake::new(rollout, sample, readings);
    let is_open = |service: &ServiceName| {
        work::awaits_work(&bake, service) || error_rate::is_rate_unknown(&bake, service)
    };
    let awaits_reports =
        bake.latest.reports.len() < sample.targets.len() && bake.latest.elapsed < REPORTS_DUE;
    rollout.settings.analysis.mode != AnalysisMode::Shadow
        && (awaits_reports || readings.services().into_iter().any(is_open))
}

fn pauses(rollout: &RolloutHead, symptom: ProcessSymptom) -> bool {
    let analysis = &rollout.settings.analysis;
    match symptom {
        _ if analysis.mode == AnalysisMode::Shadow => false,
        ProcessSymptom::Errors { .. } | ProcessSymptom::Idle { .. } => true,
        ProcessSymptom::ConnectionErrors { .. } | ProcessSymptom::LessWork { .. } => false,
        ProcessSymptom::Cpu { .. } | ProcessSymptom::Memory { .. } => {
            analysis.resources == Resources::Pause
        }
    }
}

/// Whether a person has promoted the rollout while it was paused for the same reason.
fn is_accepted(rollout: &Rollout, evidence: &ProcessEvidence) -> bool {
    rollout.verdicts.windows(2).any(|pair| {
        matches!(&pair[0].evidence, Evidence::Process(earlier) if earlier.has_subject_of(evidence))
            && pair[1].verdict == Verdict::Overridden
    })
}

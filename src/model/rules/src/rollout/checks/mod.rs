//! The verdicts of the gates that run side by side during a step: the analysis of traffic, HTTP
//! gates and Prometheus gates. The leader gathers [`Readings`], and proposes what [`next_check`]
//! concludes from them. Missing data never passes a gate.

mod conclusion;
mod custom;
mod earlier;
mod early_end;
mod flood;
mod review;
mod traffic;

use std::collections::BTreeMap;

use swell_records::{
    domain::Maintenance,
    gate::Gate,
    release::{Release, release_key},
    rollout::{
        Deployment, PauseReason, Rollout, RolloutAction, RolloutHead, Verdict, deployment_key,
    },
    tables::{ReadTables, TablesError},
};
use swell_values::units::Millis;

use self::{
    conclusion::Conclusion,
    review::{Reviewed, review},
};
use super::shared_failure::verdict_on_failure;

pub use self::{
    conclusion::OVERTIME,
    custom::{
        GateReading, HTTP_REQUESTS_PER_SECOND, HttpReading, QueryReading, SeriesReading,
        comparison_times, query_interval,
    },
    earlier::verdicts_of,
    early_end::early_end,
    traffic::{GATEWAY_SILENCE_MAX, GatewaySilence, TrafficReading, assess},
};

/// What the leader has measured during the current step. A new leader starts without readings.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Readings {
    /// None until the gateways have been asked, and always None if traffic is not split.
    pub traffic: Option<TrafficReading>,
    /// The readings by the gate's index in the pipeline file.
    pub gates: BTreeMap<u8, GateReading>,
}

/// The action that follows from `readings` after the current step has been watched for `elapsed`.
/// None while no check has concluded. A paused rollout can still fail, because its release may
/// still have traffic.
pub fn next_check<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    elapsed: Millis,
    readings: &Readings,
) -> Result<Option<RolloutAction>, TablesError> {
    let deployment: Option<Deployment> =
        tables.get(&deployment_key(&rollout.environment, &rollout.pipeline))?;
    let Some(deployment) =
        deployment.filter(|deployment| is_checked(rollout) && deployment.rollback.is_none())
    else {
        return Ok(None);
    };
    let mut concluded: Vec<(Gate, Conclusion)> = Vec::new();
    // This conclusion comes first, so that only a failure takes priority over it.
    if rollout.pending.contains(&Gate::Analysis)
        && Maintenance::of(tables, &deployment.id())?.is_some()
    {
        concluded.push((Gate::Analysis, traffic::during_maintenance(rollout)));
    }

    let mut other_action = None;

    if let Some((split, reading)) = deployment.split.as_ref().zip(readings.traffic.as_ref())
        && (reading.key.rollout, reading.key.round) == (split.rollout, split.rounds)
    {
        let is_full = reading.traffic.reports.values().any(|report| report.is_full());
        other_action = is_full
            .then_some(RolloutAction::BeginRound { rollout: rollout.id, after: split.rounds });

        let verdicts = verdicts_of(tables, rollout.id)?;
        let conclusion = traffic::conclude(&verdicts, rollout, split, elapsed, reading);
        let conclusion = conclusion.map(|one| flood::excuse(one, Some(reading)));
        match review(tables, &deployment, rollout, elapsed, reading, conclusion)? {
            Reviewed::Wait => {}
            Reviewed::Conclude(conclusion) => concluded.push((Gate::Analysis, *conclusion)),
            Reviewed::Propose(action) => other_action = Some(*action),
        }
    }

    let release: Option<Release> = if readings.gates.is_empty() {
        None
    } else {
        tables.get(&release_key(&rollout.release))?
    };
    let gates = release
        .map(|release| release.file.deploy_to(&rollout.environment).gates)
        .unwrap_or_default();

    for gate in &rollout.pending {
        let Some((settings, reading)) = gate
            .place()
            .and_then(|place| gates.get(usize::from(place)).zip(readings.gates.get(&place)))
        else {
            continue;
        };
        let conclusion = custom::conclude(rollout, settings, elapsed, reading);
        let conclusion = conclusion.map(|one| flood::excuse(one, readings.traffic.as_ref()));
        concluded.extend(conclusion.map(|conclusion| (*gate, conclusion)));
    }

    concluded.retain(|(_, (_, evidence))| !flood::must_wait(rollout, elapsed, evidence));
    review_failures(tables, rollout, &mut concluded)?;
    concluded.retain(|(_, (verdict, _))| rollout.paused.is_none() || *verdict == Verdict::Fail);
    // A failure takes priority, so that a pause for another gate cannot delay it.
    let first = concluded.into_iter().min_by_key(|(_, (verdict, _))| *verdict != Verdict::Fail);
    let verdict =
        first.map(|(gate, (verdict, evidence))| rollout.verdict_of(gate, verdict, evidence));
    Ok(verdict.or(other_action))
}

/// Turns the failures that the old release shares into suspicions.
fn review_failures<T: ReadTables>(
    tables: &T,
    head: &RolloutHead,
    concluded: &mut [(Gate, Conclusion)],
) -> Result<(), TablesError> {
    for (_, conclusion) in concluded {
        if let (Verdict::Fail, evidence) = conclusion {
            let rollout = Rollout::with_head(tables, head.clone())?;
            *conclusion = verdict_on_failure(tables, &rollout, evidence.clone())?;
        }
    }
    Ok(())
}

/// Whether the leader takes readings for `rollout`. Even between two bakes, the leader asks the
/// gateways whether a fuse has blown.
pub fn is_checked(rollout: &RolloutHead) -> bool {
    let is_decided = |reason: &PauseReason| {
        matches!(
            reason,
            PauseReason::Irreversible(_) | PauseReason::Suspect(_) | PauseReason::NoWayBack(_)
        )
    };
    rollout.state.is_forward()
        && (rollout.settings.unsplit.is_none() || !rollout.pending.is_empty())
        && !rollout.paused.as_ref().is_some_and(|pause| is_decided(&pause.reason))
}

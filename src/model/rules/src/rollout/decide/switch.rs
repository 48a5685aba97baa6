//! Decides the steps of a switch that come before its migration has ended.

use swell_records::{
    fleet::members,
    gate::Gate,
    rollout::{Deployment, Evidence, Rollout, RolloutAction, TargetSample, Verdict, WaitReason},
    tables::{ReadTables, TablesError},
};

use super::{Conditions, Next, tasks};
use crate::rollout::switch;

/// The next step of `rollout`. None unless it is a switch that has yet to pass its migration, and
/// the usual rules would not do.
pub(super) fn next<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
) -> Result<Option<Next>, TablesError> {
    if !switch::is_switch(rollout) {
        return Ok(None);
    }
    if rollout.gate == Gate::Before {
        return end_hold_if_stuck(tables, rollout);
    }
    if switch::stage_of(rollout.gate).is_none() {
        return Ok(None);
    }

    // Nothing can stop the old release on a lost target. It stops when the target returns.
    let reachable = members(tables, &rollout.environment)? - &seen.lost;
    let missing = switch::missing(tables, rollout, &reachable)?;
    let targets = TargetSample::of(tables, &missing)?;
    let verdict = if missing.is_empty() {
        Verdict::Pass
    } else if seen.elapsed > switch::deadline(rollout) {
        Verdict::Fail
    } else {
        return Ok(Some(Next::wait(WaitReason::Switch { gate: rollout.gate, targets })));
    };
    let evidence = Evidence::Switch { ready: reachable.len() - missing.len(), missing: targets };
    Ok(Some(Next::act(rollout.verdict_of(rollout.gate, verdict, evidence))))
}

/// A migration whose outcome is unknown may wait for a person for hours. The old release may
/// fail meanwhile, but a stopped one certainly does.
fn end_hold_if_stuck<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<Option<Next>, TablesError> {
    let is_stuck = matches!(
        tasks::next(tables, rollout)?.and_then(|next| next.waits_for),
        Some(WaitReason::TaskUnknown { .. })
    );
    let deployment = Deployment::load(tables, &rollout.deployment_id())?;
    let must_end = is_stuck && switch::holds_requests(rollout, &deployment);
    Ok(must_end.then(|| Next::act(RolloutAction::EndHold { rollout: rollout.id })))
}

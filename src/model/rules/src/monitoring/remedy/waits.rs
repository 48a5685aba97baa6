//! The remedies for what a rollout waits for, as far as they concern that rollout alone.

use swell_records::{
    remedy::{Remedy, Step, Wait},
    rollout::{BlockReason, Disturbance, Evidence, PauseReason, Rollout, Verdict, WaitReason},
};

use crate::monitoring::diagnosis::has_switched;

/// Whether `wait` may only show that something else is broken, such as a database.
pub(super) fn may_be_symptom(wait: &WaitReason) -> bool {
    matches!(
        wait,
        WaitReason::NoTargetsHealthy { .. }
            | WaitReason::RegionUnhealthy { .. }
            | WaitReason::Task { target: None, .. }
            | WaitReason::Paused {
                reason: PauseReason::Suspect(_)
                    | PauseReason::Irreversible(_)
                    | PauseReason::NoWayBack(_),
                ..
            }
    )
}

/// What ends `wait`. Empty if time does.
pub(super) fn remedies(rollout: &Rollout, wait: &WaitReason) -> Vec<Remedy> {
    let mut remedies = usual_remedies(rollout, wait);
    let abort = Remedy::Abort(rollout.id);
    // An abort would start the old release on data that it does not survive.
    if has_switched(rollout) && remedies.contains(&abort) {
        let force = Remedy::Promote { rollout: rollout.id, force: true };
        remedies.retain(|remedy| *remedy != abort && *remedy != force);
        remedies.push(force);
    }
    remedies
}

fn usual_remedies(rollout: &Rollout, wait: &WaitReason) -> Vec<Remedy> {
    let abort = Remedy::Abort(rollout.id);
    let force = Remedy::Promote { rollout: rollout.id, force: true };
    let reconnect = || Step::ReconnectTargets(rollout.environment.clone()).into();

    match wait {
        WaitReason::Blocked(reason) => for_block(rollout, reason),
        WaitReason::Paused { reason, .. } => for_pause(rollout, reason),
        WaitReason::TaskUnknown { run, .. } => {
            vec![Remedy::ResolveTask { task: *run, decision: None }]
        }
        WaitReason::Task { target: None, earlier: None, .. }
        | WaitReason::NoTargetsConnected { .. } => vec![reconnect(), abort],
        WaitReason::HealthyTargetsLost { targets } => {
            let starts = targets.names.iter().take(1).map(|name| Step::StartAgent(name.clone()));
            starts.map(Remedy::from).chain([abort, force]).collect()
        }
        WaitReason::RegionUnhealthy { .. }
        | WaitReason::NoTargetsLeft { .. }
        | WaitReason::NoTargetsHealthy { .. } => vec![abort, force],
        WaitReason::NextStep
        | WaitReason::Rollback(_)
        | WaitReason::Task { .. }
        | WaitReason::Switch { .. }
        | WaitReason::Convergence { .. }
        | WaitReason::Stall { .. }
        | WaitReason::Withdrawal
        | WaitReason::Bake { .. }
        | WaitReason::Checks { .. }
        | WaitReason::Availability { .. }
        | WaitReason::Connection { .. }
        | WaitReason::Reconnection { .. }
        | WaitReason::Restoration { .. } => Vec::new(),
    }
}

fn for_block(rollout: &Rollout, reason: &BlockReason) -> Vec<Remedy> {
    let id = rollout.id;
    match reason {
        BlockReason::Frozen(_) => {
            vec![Remedy::Unfreeze(rollout.environment.clone()), Remedy::OverrideFreeze(id)]
        }
        BlockReason::Approval { missing, approvers: Some(names), .. }
            if names.len() < *missing as usize =>
        {
            vec![Remedy::Abort(id)]
        }
        BlockReason::Approval { .. } => vec![Remedy::Approve(id), Remedy::Abort(id)],
        BlockReason::Rehearsal if !rollout.clearance.only_rehearses => {
            vec![Wait::Nothing.into(), Remedy::SkipRehearsal(id)]
        }
        BlockReason::RehearsalDoubts => vec![Remedy::AcceptPlan(id), Remedy::Abort(id)],
        // These end by themselves, or have the remedies of what they wait for.
        _ => Vec::new(),
    }
}

/// A release that looks bad is taken back. A bake that lacked data is repeated, but only once.
fn for_pause(rollout: &Rollout, reason: &PauseReason) -> Vec<Remedy> {
    let abort = Remedy::Abort(rollout.id);
    let resume = Remedy::Resume(rollout.id);
    let promote = |force| Remedy::Promote { rollout: rollout.id, force };
    let misses = rollout.verdicts.iter().filter(|record| {
        record.wave == rollout.wave
            && record.step == rollout.step
            && record.verdict != Verdict::Pass
    });
    let is_first_miss = misses.count() <= 1;

    match reason {
        PauseReason::Requested(_) => vec![resume, abort],
        PauseReason::Inconclusive(Evidence::GatewaysSilent { .. }) => {
            vec![Step::StartGateway.into(), resume, abort]
        }
        PauseReason::Inconclusive(Evidence::Disturbed(Disturbance::Stall { targets }))
        | PauseReason::Suspect(Evidence::Disturbed(Disturbance::Stall { targets })) => {
            let repair = targets.names.first().map(|name| Step::RepairTarget(name.clone()).into());
            repair.into_iter().chain([resume, abort]).collect()
        }
        PauseReason::Inconclusive(Evidence::Disturbed(Disturbance::Flood { .. }))
        | PauseReason::Suspect(Evidence::Disturbed(Disturbance::Flood { .. })) => {
            vec![resume, abort]
        }
        PauseReason::Inconclusive(_) | PauseReason::Suspect(Evidence::BothReleasesFail { .. })
            if is_first_miss =>
        {
            vec![resume, promote(false), abort]
        }
        PauseReason::Inconclusive(_) | PauseReason::Suspect(_) => {
            vec![abort, resume, promote(false)]
        }
        // Neither release works with the data. A restore and a fix both wait for this rollout.
        PauseReason::NoWayBack(Evidence::Watch(_)) => vec![abort, resume, promote(false)],
        // An abort would send users to a release that is known to fail.
        PauseReason::NoWayBack(_) => vec![promote(false), resume, abort],
        // A promotion cannot exceed `max_unavailable`.
        PauseReason::RolledBackIn(_)
        | PauseReason::Irreversible(Evidence::UnavailabilityExhausted { .. }) => {
            vec![abort, resume]
        }
        PauseReason::Irreversible(_) => vec![abort, promote(true)],
    }
}

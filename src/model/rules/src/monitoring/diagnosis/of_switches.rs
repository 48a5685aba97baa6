//! Finds causes in a switch: a deploy that stops the old release before its migration.
//!
//! A short switch needs no cause. Its stopped instances count as starting, and held requests do not
//! fail.

use swell_records::{
    data::{Volume, VolumeName},
    failing_requests::RequestFault,
    rollout::{PauseReason, RolloutHead, RolloutState, Unsplit, switch::SwitchStage},
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::ReleaseId;

use super::{Case, Cause};
use crate::rollout::migration::snapshots_before;

/// Whether `rollout` is a switch whose migration has run, so that the old release may not work.
pub(crate) fn has_switched(rollout: &RolloutHead) -> bool {
    let is_past_migration = rollout.state.is_forward() && !rollout.gate.is_preparation();
    rollout.settings.unsplit == Some(Unsplit::Switch)
        && (is_past_migration || rollout.state == RolloutState::Deployed)
}

/// The switch that leaves the gateways without an instance for longer than they can wait.
pub(super) fn holding<T: ReadTables>(case: &Case<'_, T>) -> Option<Cause> {
    let step = case.deployment.switch.as_ref()?.step;
    let is_running = case.rollout.as_ref().is_some_and(|rollout| rollout.paused.is_none());
    let is_holding = step.stage == SwitchStage::Hold && is_running && !case.has_crashes();
    (is_holding && case.fault() == Some(RequestFault::NoInstance))
        .then_some(Cause::Switching(step.rollout))
}

/// The switch whose new release has failed a gate. It may never have answered a request.
pub(super) fn paused<T: ReadTables>(case: &Case<'_, T>) -> Result<Option<Cause>, TablesError> {
    let Some(rollout) = &case.rollout else { return Ok(None) };
    match rollout.paused.as_ref().map(|pause| &pause.reason) {
        Some(PauseReason::Irreversible(_)) => against(case, &rollout.release),
        _ => Ok(None),
    }
}

/// The cause that blames `release`, if a switch has brought it.
pub(super) fn against<T: ReadTables>(
    case: &Case<'_, T>,
    release: &ReleaseId,
) -> Result<Option<Cause>, TablesError> {
    let deployment = case.deployment;
    let deployed = deployment.history.iter().find(|past| past.end == RolloutState::Deployed);
    for id in deployment.rollout.into_iter().chain(deployed.map(|past| past.rollout)) {
        if let Some(rollout) = case.tables.get::<RolloutHead>(&key(id.0))?
            && rollout.release == *release
            && has_switched(&rollout)
        {
            let snapshots = named_snapshots(case.tables, &rollout)?;
            return Ok(Some(Cause::SwitchFailed {
                rollout: id,
                release: rollout.release,
                snapshots,
            }));
        }
    }
    Ok(None)
}

/// The snapshots that were taken before `rollout`.
pub(super) fn named_snapshots<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Vec<(VolumeName, u64)>, TablesError> {
    let mut named = Vec::new();
    for (volume, number) in snapshots_before(tables, rollout)? {
        if let Some(volume) = Volume::load(tables, &volume)? {
            named.push((volume.name(tables)?, number));
        }
    }
    Ok(named)
}

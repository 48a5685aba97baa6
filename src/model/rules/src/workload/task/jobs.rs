//! Decides whether a detached deployment runs its scheduled jobs. Only an accessory does, because
//! its jobs include the dumps of a database.

use roaring::RoaringBitmap;
use swell_records::{
    rollout::{Deployment, switch::SwitchStage},
    tables::{ReadTables, TablesError},
};
use swell_values::ids::ReleaseId;

use crate::workload::placement;

/// The release whose scheduled jobs `deployment` runs now, if any.
///
/// For a detached accessory, that is the release in the backup, as long as it runs where the backup
/// says, and no target has another release or secret. Targets that do not run it may be silent.
pub fn release_of_jobs<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Option<ReleaseId>, TablesError> {
    if deployment.switch.as_ref().is_some_and(|switch| switch.step.stage > SwitchStage::Fetch) {
        return Ok(None);
    }
    let Some(detachment) = &deployment.detached else { return Ok(deployment.stable.clone()) };
    let is_in_doubt = detachment.has_lost_release
        || !detachment.lost_secrets.is_empty()
        || deployment.rollout.is_some();
    if !deployment.pipeline.is_accessory() || is_in_doubt {
        return Ok(None);
    }

    let is_as_recorded = placement::running(tables, deployment)?.keys().eq(&detachment.stable)
        && placement::matches_reports(tables, &deployment.as_recorded(), &RoaringBitmap::new())?;
    Ok(if is_as_recorded { detachment.stable.clone() } else { None })
}

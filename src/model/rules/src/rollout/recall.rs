//! Decides whether the old release may be started again in the place of the new one, for the time
//! of a withdrawal or a pause.

use swell_records::{
    fleet::Environment,
    rejection::RuleError,
    release::{Release, release_key},
    rollout::{Deployment, Purpose, RolloutHead, finding::Obstacle},
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::ReleaseId;

use super::planning::check_release;
use crate::workload::secret::access::replacements;

/// Whether every instance of the release of `rollout` has an old one that can start beside it.
/// Then all targets can change at once, and no service is down for a moment.
pub(super) fn may_recall<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    rollout: &RolloutHead,
) -> Result<bool, TablesError> {
    let Some(old) = rollout.stable.as_ref().filter(|old| **old != rollout.release) else {
        return Ok(false);
    };
    if rollout.settings.in_place || rollout.settings.irreversible {
        return Ok(false);
    }
    let old: Option<Release> = tables.get(&release_key(old))?;
    let new: Option<Release> = tables.get(&release_key(&rollout.release))?;
    let Some((old, new)) = old.zip(new) else { return Ok(false) };
    Ok(old.file.service.keys().eq(new.file.service.keys())
        && to_release(tables, deployment, &old.id)?.is_none())
}

/// What forbids running the earlier release `id` again.
pub(super) fn to_release<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    id: &ReleaseId,
) -> Result<Option<Obstacle>, TablesError> {
    if !replacements(tables, id, &deployment.environment)?.is_empty() {
        return Ok(Some(Obstacle::RevokedSecret));
    }
    let environment: Option<Environment> = tables.get(&key(deployment.environment.as_str()))?;
    let release: Option<Release> = tables.get(&release_key(id))?;
    let Some((environment, release)) = environment.zip(release) else {
        return Ok(Some(Obstacle::NotDeployable));
    };
    match check_release(tables, &environment, &release, Some(deployment), Purpose::Rollback) {
        Ok(()) => Ok(None),
        Err(RuleError::Rejected(_)) => Ok(Some(Obstacle::NotDeployable)),
        Err(RuleError::Tables(error)) => Err(error),
    }
}

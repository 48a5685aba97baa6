//! Decides whether a restored cluster knows well enough where a service's data is to start it.

use swell_records::{
    fleet::Target,
    placement::BoundData,
    rejection::RuleError,
    release::Release,
    restore::{Restore, RestoreRejection},
    rollout::Deployment,
    tables::{ReadTables, key},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::ServiceName,
};

use super::{Difference, difference::differences};

/// Refuses a release whose services could start empty, or on an outdated copy of their data.
pub(crate) fn check_data_located<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
) -> Result<(), RuleError> {
    let Some(detachment) = &deployment.detached else { return Ok(()) };
    let is_target_missing = differences(tables, deployment)?.iter().any(|found| {
        matches!(found, Difference::Silent(_) | Difference::Strangers(_) | Difference::Outside(_))
    });

    for (name, _) in release.file.service.iter().filter(|(_, service)| !service.data.is_empty()) {
        let unlocated =
            RestoreRejection::DataUnlocated { deployment: deployment.id(), service: name.clone() };
        if is_target_missing {
            return Err(unlocated.into());
        }
        let is_running = detachment.services.get(name).is_some_and(|held| held.has_data);
        if is_running {
            continue;
        }

        let Some(data) = deployment.placement.data.get(name) else { return Err(unlocated.into()) };
        if !is_enforced(Check::RestoredDataFound) {
            return Err(unlocated.into());
        }
        if !detachment.confirmed_data.contains(name) {
            check_put_back(tables, deployment, name, data)?;
        }
    }
    Ok(())
}

/// Accepts data that no instance reports, if it can only be what a person has put back.
fn check_put_back<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    data: &BoundData,
) -> Result<(), RuleError> {
    // The servers cannot see a directory, so the agent finds out whether the data is there. It
    // refuses to start on a directory that is missing or empty, as long as the binding says that
    // the directory exists.
    //
    // The agent cannot tell whether the files are current. The data may have moved after the
    // backup, to a target that the cluster has forgotten, and left an old copy behind. That is
    // ruled out on a machine whose agent has never had data. Anywhere else a person has to say so.
    let never_had_data = Restore::load(tables)?.unwrap_or_default().never_had_data;
    for owner in data.owners() {
        let target: Option<Target> = tables.get(&key(owner))?;
        let is_guarded = data.on(owner).is_some_and(|binding| !binding.existing.is_empty());
        if target.is_some() && is_guarded && never_had_data.contains(owner) {
            continue;
        }
        return Err(RestoreRejection::DataUnconfirmed {
            deployment: deployment.id(),
            service: service.clone(),
            target: target.map(|target| target.info.name),
        }
        .into());
    }
    Ok(())
}

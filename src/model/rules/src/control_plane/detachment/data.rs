//! Decides whether a restored cluster knows well enough where a service's data is to start it.

use swell_records::{
    fleet::{Environment, Target, TargetByName},
    placement::BoundData,
    rejection::RuleError,
    release::Release,
    restore::{MissingTarget, Restore, RestoreRejection},
    rollout::Deployment,
    tables::{ReadTables, TablesError, key},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{ServiceName, TargetName},
};

use super::{Difference, difference::differences};
use crate::workload::placement;

/// Refuses a release whose services could start empty, or on an outdated copy of their data.
pub(crate) fn check_data_located<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
) -> Result<(), RuleError> {
    let Some(detachment) = &deployment.detached else { return Ok(()) };
    let suspect = missing_target(tables, deployment)?.map(Box::new);

    for (name, _) in release.file.service.iter().filter(|(_, service)| !service.data.is_empty()) {
        let unlocated = RestoreRejection::DataUnlocated {
            deployment: deployment.id(),
            service: name.clone(),
            suspect: suspect.clone(),
        };
        if suspect.is_some() {
            return Err(unlocated.into());
        }
        if placement::is_data_kept(tables, deployment, name)? {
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

/// The first target that may have data of a detached deployment, and that no deploy could reach.
pub(crate) fn missing_target<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Option<MissingTarget>, TablesError> {
    let mut held = deployment.detached.iter().flat_map(|detachment| detachment.services.values());
    let has_data = held.any(|service| service.has_data);

    for difference in differences(tables, deployment)? {
        let missing = match difference {
            Difference::Silent(sample) => {
                sample.names.into_iter().next().map(MissingTarget::Silent)
            }
            Difference::Strangers(sample) => {
                sample.names.into_iter().next().map(MissingTarget::Stranger)
            }
            Difference::Outside(sample) if has_data => match sample.names.into_iter().next() {
                Some(name) => outside(tables, deployment, name)?,
                None => None,
            },
            _ => None,
        };
        if missing.is_some() {
            return Ok(missing);
        }
    }
    Ok(None)
}

/// Why `name` is no member of the environment of `deployment`. None if that does not exist.
fn outside<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    name: TargetName,
) -> Result<Option<MissingTarget>, TablesError> {
    let environment: Option<Environment> = tables.get(&key(deployment.environment.as_str()))?;
    let known: Option<TargetByName> = tables.get(&key(name.as_str()))?;
    let Some((environment, known)) = environment.zip(known) else { return Ok(None) };
    let target: Option<Target> = tables.get(&key(known.index))?;
    Ok(Some(if target.is_some_and(|target| target.is_drained) {
        MissingTarget::Drained(name)
    } else {
        MissingTarget::Outside { target: name, labels: environment.selector }
    }))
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

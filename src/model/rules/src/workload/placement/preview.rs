//! Finds the changes of counts and data that a plan points out before a release is deployed.

use std::collections::BTreeSet;

use swell_records::{
    fleet::members,
    release::Release,
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};
use swell_values::ids::{DeploymentId, EnvironmentName, ServiceName};

use super::place;
use crate::workload::reported::Reported;

/// A change that a release makes to a running deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReleaseChange {
    /// The number of a service's instances changes.
    Count { service: ServiceName, from: u64, to: u64 },
    /// The release names a `new` directory, and no longer the `unused` one that holds data.
    Directory { new: String, unused: String },
}

/// Compares what `release` asks for with what runs in `environment`.
pub fn release_changes<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    release: &Release,
) -> Result<Vec<ReleaseChange>, TablesError> {
    let id = DeploymentId::new(&release.id.pipeline, environment);
    let deployment = Deployment::load(tables, &id)?;
    let after = place(tables, &deployment, Some(&release.id))?;
    let mut changes = Vec::from_iter(replaced_directory(&deployment, release));
    if after.services.is_empty() && !deployment.is_detached() {
        return Ok(changes);
    }

    let members = members(tables, environment)?;
    let reported = Reported::of(tables, &id, &members)?;
    for (service, settings) in &release.file.service {
        let entry = after.entry(service, settings);
        let is_placed_anew = deployment.is_detached()
            || after.entries(service).count() > usize::from(entry.is_some())
            || entry.is_some() && deployment.placement.entry(service, settings).is_none();
        let from = reported.service(service).serving.total();
        let to = entry.map_or(members.len(), |entry| entry.wanted);
        if is_placed_anew && from > 0 && from != to {
            changes.push(ReleaseChange::Count { service: service.clone(), from, to });
        }
    }
    Ok(changes)
}

fn replaced_directory(deployment: &Deployment, release: &Release) -> Option<ReleaseChange> {
    let known = deployment.placement.data.values().flat_map(|data| &data.directories);
    let known: BTreeSet<&String> = known.collect();
    let named: BTreeSet<&String> =
        release.file.service.values().flat_map(|one| &one.data).collect();

    let new = String::clone(named.difference(&known).next()?);
    let unused = String::clone(known.difference(&named).next()?);
    Some(ReleaseChange::Directory { new, unused })
}

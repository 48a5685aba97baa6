//! Gives each callable service a port on the gateways. When the service goes, its port is retired,
//! because a target that is cut off from the servers still sends calls there.

use std::collections::{BTreeMap, BTreeSet};

use swell_pipeline_file::PipelineFile;
use swell_records::{
    domain::{CallableService, Exposure, INTERNAL_PORTS},
    fleet::{lost, members},
    release::{Release, release_key},
    rollout::{Deployment, RolloutHead},
    tables::{ReadTables, Record as _, Scan, Tables, TablesError, key},
};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, ServiceName},
    service::ServiceKey,
};

/// Updates the callable services of a deployment that is about to be written.
pub(crate) fn follow<T: Tables>(
    tables: &mut T,
    deployment: &Deployment,
) -> Result<(), TablesError> {
    let is_unchanged = tables.get::<Deployment>(&deployment.key())?.is_some_and(|stored| {
        stored.stable == deployment.stable
            && stored.rollout == deployment.rollout
            && stored.detached == deployment.detached
    });
    if is_unchanged {
        return Ok(());
    }

    let mut wanted = exposures(tables, deployment)?;
    for known in CallableService::of(tables, &deployment.id())? {
        match wanted.remove(&known.service.service) {
            Some(exposure) if exposure != known.exposure => {
                tables.put(&CallableService { exposure, ..known })?;
            }
            None if !deployment.is_detached() => retire(tables, known)?,
            _ => {}
        }
    }

    for (service, exposure) in wanted {
        let DeploymentId { pipeline, environment } = deployment.id();
        let service = ServiceKey { pipeline, environment, service };
        // A full range must not block a rollback. The deployment's addresses show the lack.
        if let Some(offset) = free_offset(tables, &service)? {
            tables.put(&CallableService { service, offset, exposure })?;
        }
    }
    Ok(())
}

/// Retires the ports of a deployment that is deleted.
pub(crate) fn forget<T: Tables>(tables: &mut T, id: &DeploymentId) -> Result<(), TablesError> {
    for known in CallableService::of(tables, id)? {
        retire(tables, known)?;
    }
    Ok(())
}

/// Whether the record only keeps its port from other services.
pub fn is_retired(callable: &CallableService) -> bool {
    callable.exposure.ports.is_empty()
}

fn retire<T: Tables>(tables: &mut T, known: CallableService) -> Result<(), TablesError> {
    if is_retired(&known) {
        return Ok(());
    }
    tables.put(&CallableService { exposure: Exposure::default(), ..known })
}

/// The services of `deployment` that anything could call.
pub fn exposures<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<BTreeMap<ServiceName, Exposure>, TablesError> {
    // An accessory is reached directly.
    if deployment.pipeline.is_accessory() {
        return Ok(BTreeMap::new());
    }

    let mut found = Vec::new();
    let mut has_siblings = false;
    for Release { file, .. } in present_releases(tables, deployment)? {
        has_siblings |= has_callers(&file);
        found.extend(file.service.iter().map(|(name, one)| (name.clone(), Exposure::of(one))));
    }
    if let Some(detachment) = &deployment.detached {
        let held = &detachment.services;
        has_siblings |= held.len() > 1;
        found.extend(held.iter().map(|(name, one)| (name.clone(), one.exposure.clone())));
    }

    let mut merged: BTreeMap<ServiceName, Exposure> = BTreeMap::new();
    for (name, exposure) in found {
        if let Some(exposure) = exposure.filter(|one| has_siblings || one.is_declared()) {
            merged.entry(name).or_default().merge(exposure);
        }
    }
    Ok(merged)
}

/// Whether anything in `file` could call one of its services.
pub(super) fn has_callers(file: &PipelineFile) -> bool {
    file.programs().count() > 1 || !file.task.is_empty()
}

/// Reads the stable release, and that of the running rollout.
pub(crate) fn present_releases<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<Release>, TablesError> {
    let mut ids = Vec::from_iter(deployment.stable.clone());
    if let Some(id) = deployment.rollout {
        ids.extend(tables.get::<RolloutHead>(&key(id.0))?.map(|head| head.release));
    }
    ids.iter().filter_map(|id| tables.get(&release_key(id)).transpose()).collect()
}

/// The search begins at a hash of the service, so that a restored cluster mostly chooses the ports
/// that agents already know.
fn free_offset<T: Tables>(
    tables: &mut T,
    service: &ServiceKey,
) -> Result<Option<u16>, TablesError> {
    let all: Vec<CallableService> = tables.scan(&Scan::all(), INTERNAL_PORTS.into())?;
    let taken: BTreeSet<u16> = all.iter().map(|other| other.offset).collect();

    let [high, low, ..] = Digest::of(service.to_string().as_bytes()).0;
    let start = u16::from_be_bytes([high, low]) % INTERNAL_PORTS;
    match (start..INTERNAL_PORTS).chain(0..start).find(|offset| !taken.contains(offset)) {
        Some(unused) => Ok(Some(unused)),
        None => reclaim(tables, &all),
    }
}

/// Frees a retired port of an environment that has no lost target.
fn reclaim<T: Tables>(tables: &mut T, all: &[CallableService]) -> Result<Option<u16>, TablesError> {
    let lost = lost(tables)?;
    let mut tried = BTreeSet::new();
    for retired in all.iter().filter(|one| is_retired(one)) {
        let environment = &retired.service.environment;
        if tried.insert(environment) && members(tables, environment)?.is_disjoint(&lost) {
            tables.delete::<CallableService>(&retired.key())?;
            return Ok(Some(retired.offset));
        }
    }
    Ok(None)
}

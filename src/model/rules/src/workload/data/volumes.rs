//! Derives the volumes of a deployment from its release and its bindings. A volume follows its data
//! to another target, and stays when the data is no longer used.

use std::collections::BTreeSet;

use swell_pipeline_file::Service;
use swell_records::{
    data::{Home, Volume, VolumeId},
    fleet::Target,
    placement::BoundData,
    release::{Release, release_key},
    rollout::{Deployment, accessories_of},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, ReleaseId, ServiceName},
    units::Timestamp,
};

/// A service with data on more targets than this gets no volumes. Such data is usually a cache on
/// every machine, and a record for each would make every survey grow with the fleet.
pub(crate) const INSTANCES_MAX: u64 = 100;

/// Services that share directories, and so are saved together.
struct Group<'r> {
    service: &'r ServiceName,
    directories: BTreeSet<String>,
    is_exempt: bool,
}

/// A change that the volumes of a deployment need.
pub(super) enum Correction {
    Update(Volume),
    /// Its id is chosen when it is stored.
    Create(Volume),
    Delete(Volume),
}

/// The volumes of an application and of its accessories.
///
/// # Errors
/// When state cannot be read.
pub fn volumes_for<T: ReadTables>(
    tables: &T,
    application: &DeploymentId,
) -> Result<Vec<Volume>, TablesError> {
    let mut volumes = Volume::of(tables, application)?;
    for accessory in accessories_of(tables, application)? {
        volumes.extend(Volume::of(tables, &accessory.id())?);
    }
    Ok(volumes)
}

/// The release that runs, or that a restored cluster's backup names.
pub(super) fn recorded_release(deployment: &Deployment) -> Option<&ReleaseId> {
    let set_aside = deployment.detached.as_ref().and_then(|it| it.stable.as_ref());
    deployment.stable.as_ref().or(set_aside)
}

pub(super) fn read_release<T: ReadTables>(
    tables: &T,
    id: Option<&ReleaseId>,
) -> Result<Option<Release>, TablesError> {
    id.map_or(Ok(None), |id| tables.get(&release_key(id)))
}

/// The settings of the service of `volume` in the release of its `deployment`.
pub(super) fn settings_of<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    volume: &Volume,
) -> Result<Option<Service>, TablesError> {
    let release = read_release(tables, recorded_release(deployment))?;
    Ok(release.and_then(|release| release.file.service.get(&volume.service).cloned()))
}

/// A service that wants snapshots, and has too many instances to get them.
pub(crate) fn crowded_service<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Option<ServiceName>, TablesError> {
    for (name, data) in &deployment.placement.data {
        if data.owners().len() > INSTANCES_MAX
            && let Some(release) = read_release(tables, deployment.stable.as_ref())?
            && let Some(service) = release.file.service.get(name)
            && service.backup.is_enabled
        {
            return Ok(Some(name.clone()));
        }
    }
    Ok(None)
}

/// What `volumes` need in order to describe the data of `deployment`.
pub(super) fn corrections<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    volumes: &[Volume],
    now: Timestamp,
) -> Result<Vec<Correction>, TablesError> {
    let release = read_release(tables, recorded_release(deployment))?;
    let mut unmatched: Vec<&Volume> = volumes.iter().collect();
    let mut corrections = Vec::new();
    for group in release.as_ref().map(groups_of).unwrap_or_default() {
        let Some(data) = deployment.placement.data.get(group.service) else { continue };
        let owners = data.owners();
        if owners.len() > INSTANCES_MAX {
            continue;
        }
        for index in owners {
            let target: Option<Target> = tables.get(&key(index))?;
            let home = target.map(|target| Home { index, name: target.info.name });
            if let Some(volume) = take_match(&mut unmatched, &group, data, index) {
                let updated = updated(volume, &group, home, now);
                corrections.extend((updated != *volume).then_some(Correction::Update(updated)));
                continue;
            }
            let has_served = data.on(index).is_some_and(|binding| !binding.existing.is_empty());
            if has_served && let Some(home) = home {
                let new = Volume::new(deployment.id(), group.service.clone(), home, now);
                corrections.push(Correction::Create(updated(&new, &group, None, now)));
            }
        }
    }
    corrections.extend(unmatched.into_iter().filter_map(retired));
    Ok(corrections)
}

fn groups_of(release: &Release) -> Vec<Group<'_>> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for (name, service) in release.file.service.iter().filter(|(_, it)| !it.data.is_empty()) {
        let directories = service.data.iter().cloned().collect();
        let mut group = Group { service: name, directories, is_exempt: !service.backup.is_enabled };
        while let Some(place) =
            groups.iter().position(|other| !other.directories.is_disjoint(&group.directories))
        {
            let other = groups.remove(place);
            group.service = group.service.min(other.service);
            group.directories.extend(other.directories);
            group.is_exempt &= other.is_exempt;
        }
        groups.push(group);
    }
    groups
}

/// Takes the volume that `group` has on `target`, or else one whose data has left its target.
fn take_match<'v>(
    unmatched: &mut Vec<&'v Volume>,
    group: &Group<'_>,
    data: &BoundData,
    target: u32,
) -> Option<&'v Volume> {
    let is_related = |volume: &Volume| !volume.directories.is_disjoint(&group.directories);
    let here = unmatched.iter().position(|it| is_related(it) && it.home.index == target);
    let has_left = |volume: &Volume| data.vacated.contains(volume.home.index);
    let place = here.or_else(|| unmatched.iter().position(|it| is_related(it) && has_left(it)))?;
    Some(unmatched.remove(place))
}

/// `volume` as `group` describes it. Without a `home`, it keeps the one that it has.
fn updated(volume: &Volume, group: &Group<'_>, home: Option<Home>, now: Timestamp) -> Volume {
    let mut volume = volume.clone();
    let home = home.unwrap_or_else(|| volume.home.clone());
    if home.index != volume.home.index || volume.directories != group.directories {
        volume.begin_anew(now);
    }
    if group.is_exempt {
        volume.close_chains();
    }
    Volume {
        service: group.service.clone(),
        directories: group.directories.clone(),
        home,
        is_in_use: true,
        is_exempt: group.is_exempt,
        ..volume
    }
}

fn retired(volume: &Volume) -> Option<Correction> {
    if volume.snapshots.is_empty() && volume.job.is_none() {
        return Some(Correction::Delete(volume.clone()));
    }
    if !volume.is_in_use {
        return None;
    }
    let mut volume = Volume { is_in_use: false, ..volume.clone() };
    volume.close_chains();
    Some(Correction::Update(volume))
}

/// An id that no other volume has, although a restored cluster uses its log indexes again.
pub(super) fn new_id(generation: u64, index: u64, volume: &Volume) -> VolumeId {
    let Volume { deployment, service, home, .. } = volume;
    let seed = format!("{generation}/{index}/{deployment}/{service}/{}", home.index);
    let Digest(bytes) = Digest::of(seed.as_bytes());
    VolumeId(bytes.first_chunk().map_or(index, |first| u64::from_be_bytes(*first)))
}

/// Moves the volumes of a renamed pipeline or environment, or orphans those of a removed one.
/// `new_place` returns `None` for an unaffected application, and `Some(None)` for a removed one.
pub(crate) fn relocate<T: Tables>(
    tables: &mut T,
    new_place: impl Fn(&DeploymentId) -> Option<Option<DeploymentId>>,
) -> Result<(), TablesError> {
    for mut volume in tables.scan::<Volume>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let Some(place) = new_place(&volume.deployment.owner()) else { continue };
        if volume.is_orphaned {
            continue;
        }
        tables.delete::<Volume>(&volume.key())?;
        match place.and_then(|owner| beside(&owner, &volume.deployment)) {
            Some(deployment) => rename(&mut volume, deployment),
            None => volume.is_orphaned = true,
        }
        volume.is_in_use = false;
        volume.job = None;
        volume.close_chains();
        if !volume.snapshots.is_empty() {
            tables.put(&volume)?;
        }
    }
    Ok(())
}

/// Releases and secrets follow the name of their pipeline, and so must what names them.
fn rename(volume: &mut Volume, to: DeploymentId) {
    let owner = to.pipeline.owner();
    for snapshot in &mut volume.snapshots {
        snapshot.release.iter_mut().for_each(|release| release.pipeline = to.pipeline.clone());
        snapshot.application.iter_mut().for_each(|release| release.pipeline = owner.clone());
        for (mut id, version) in std::mem::take(&mut snapshot.secrets) {
            id.pipeline = id.pipeline.and(Some(owner.clone()));
            snapshot.secrets.insert(id, version);
        }
    }
    volume.transfer = None;
    volume.deployment = to;
}

/// The deployment that is to `owner` what `former` is to its own application.
fn beside(owner: &DeploymentId, former: &DeploymentId) -> Option<DeploymentId> {
    let Some(accessory) = former.pipeline.accessory() else { return Some(owner.clone()) };
    let pipeline = owner.pipeline.with_accessory(&accessory).ok()?;
    Some(DeploymentId::new(&pipeline, &owner.environment))
}

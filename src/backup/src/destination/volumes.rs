//! Copies snapshots and their WAL to the destination. One job of a volume copies new snapshots.
//! Another copies the WAL of those that have arrived and writes the catalog, so that neither waits
//! for a large snapshot.

use std::{collections::HashSet, io};

use swell_records::data::{DataAction, Snapshot, Volume, VolumeId};
use swell_snapshots::{DataKey, Objects, is_damage, parallel, stream, wal};
use swell_values::{digest::Digest, units::Timestamp};
use tokio::runtime::Handle;

use super::session::{Copied, Job, Session};
use crate::error::Result;

/// The head of a snapshot's WAL, if it has any.
pub(super) fn wal_head(snapshot: &Snapshot) -> Option<Digest> {
    snapshot.wal.as_ref()?.head
}

/// Calls `visit` with each object of a snapshot. Its WAL comes first, because the next piece
/// replaces the head.
pub(super) fn for_each_object(
    key: &DataKey,
    objects: &dyn Objects,
    snapshot: &Snapshot,
    mut visit: impl FnMut(Digest),
) -> io::Result<()> {
    let mut visit = |digest| {
        visit(digest);
        Ok(())
    };
    wal::for_each_object(key, objects, wal_head(snapshot), &mut visit)?;
    stream::for_each_object(key, objects, snapshot.root, visit)
}

/// The newest snapshot that has yet to be copied.
pub(super) fn next_snapshot<'v>(volume: &'v Volume, copied: &Copied) -> Option<&'v Snapshot> {
    volume.good().find(|snapshot| copied.part_of(snapshot).is_none())
}

/// Copies the next snapshot of `volume`, with the WAL that it has by then.
pub(super) fn copy_snapshot(session: &Session, volume: &Volume) -> Result<()> {
    let copied = session.copied(volume.id);
    let Some(snapshot) = next_snapshot(volume, &copied) else { return Ok(()) };
    let number = snapshot.number;
    let stored = copy_stream(session, volume.id, snapshot, &copied);
    if session.tenure.unless_damaged(volume, number, stored)?.is_none() {
        return Ok(());
    }

    let now = Volume::load(&session.tenure.backups.node.view(), &volume.volume_key())?;
    let Some(snapshot) = now.as_ref().and_then(|now| now.snapshot(number)) else { return Ok(()) };
    let stored = copy_wal(session, Job::Snapshot(volume.id), volume.id, None, snapshot);
    if session.tenure.unless_damaged(volume, number, stored)?.is_some() {
        session.volumes.lock().entry(volume.id).or_default().arrived.push(snapshot.clone());
    }
    Ok(())
}

fn copy_stream(
    session: &Session,
    volume: VolumeId,
    snapshot: &Snapshot,
    copied: &Copied,
) -> io::Result<()> {
    let job = Job::Snapshot(volume);
    let key = session.tenure.key_of(volume);
    let mut wanted = HashSet::new();
    stream::for_each_object(&key, session, snapshot.root, |digest| {
        wanted.insert(digest);
        session.pin(job, digest)
    })?;

    // The chunks that it shares with an earlier snapshot were read back then. That snapshot is
    // looked up again, because a sweep may have deleted it before the chunks were pinned.
    let earlier = copied.snapshots().filter(|it| it.damage.is_none()).max_by_key(|it| it.number);
    if let Some(earlier) = earlier.filter(|it| session.copied(volume).part_of(it).is_some()) {
        let mut shared = Vec::new();
        let listed = stream::for_each_object(&key, session, earlier.root, |digest| {
            shared.push(digest);
            Ok(())
        });
        match listed {
            Ok(()) => shared.iter().for_each(|digest| _ = wanted.remove(digest)),
            Err(error) if is_damage(&error) => {}
            Err(error) => return Err(error),
        }
    }
    copy_all(session, job, &key, Vec::from_iter(wanted))
}

/// Copies what the WAL of `snapshot` has beyond the head `since`.
fn copy_wal(
    session: &Session,
    job: Job,
    volume: VolumeId,
    since: Option<Digest>,
    snapshot: &Snapshot,
) -> io::Result<()> {
    let Some(head) = wal_head(snapshot).filter(|head| Some(*head) != since) else { return Ok(()) };
    let key = session.tenure.key_of(volume);
    copy_all(session, job, &key, wal::objects_beyond(&key, session, since, head)?)
}

fn copy_all(session: &Session, job: Job, key: &DataKey, objects: Vec<Digest>) -> io::Result<()> {
    let copy = |digest| session.copy(job, key, digest).map(drop);
    parallel::map(objects, parallel::TRANSFERS, copy).map(drop)
}

/// The catalog of `volume` once the WAL of all its arrived snapshots is there. None if it would be
/// empty. It leaves out what concerns only the running cluster.
fn wanted_catalog(volume: Option<&Volume>, copied: &Copied) -> Option<Volume> {
    let volume = volume?;
    let mut snapshots = Vec::new();
    for snapshot in &volume.snapshots {
        let Some(part) = copied.part_of(snapshot) else { continue };
        let wal = if snapshot.damage.is_some() { &part.wal } else { &snapshot.wal };
        snapshots.push(Snapshot { wal: wal.clone(), safe_until: None, ..snapshot.clone() });
    }
    (!snapshots.is_empty()).then(|| Volume {
        snapshots,
        job: None,
        failure: None,
        wal_failure: None,
        guards: Default::default(),
        comparison: None,
        transfer: None,
        revision: 0,
        ..volume.clone()
    })
}

/// The moment up to which `catalog` can bring `snapshot` back.
fn safe_until(catalog: Option<&Volume>, snapshot: &Snapshot) -> Option<Timestamp> {
    let listed = catalog?.snapshot(snapshot.number)?;
    (listed.root == snapshot.root).then(|| listed.until())
}

/// Whether the catalog lists every snapshot of `volume` that can be restored.
pub(super) fn has_all(volume: &Volume, copied: &Copied) -> bool {
    volume.good().all(|snapshot| safe_until(copied.catalog.as_ref(), snapshot).is_some())
}

/// Whether the catalog and the record of a volume differ. `volume` is None if that was removed.
pub(super) fn is_catalog_due(volume: Option<&Volume>, copied: &Copied) -> bool {
    let mut snapshots = volume.into_iter().flat_map(Volume::good);
    copied.is_doubted
        || !copied.arrived.is_empty()
        || wanted_catalog(volume, copied) != copied.catalog
        || snapshots.any(|it| it.safe_until != safe_until(copied.catalog.as_ref(), it))
}

/// Copies new WAL, writes the catalog, and records what is safe.
pub(super) fn write_catalog(
    session: &Session,
    id: VolumeId,
    volume: Option<&Volume>,
) -> Result<()> {
    let copied = session.copied(id);
    let mut catalog = wanted_catalog(volume, &copied);
    // The catalog is written even if the WAL does not fit, so that expired snapshots make room.
    let extended = catalog.as_mut().map_or(Ok(()), |catalog| extend_wal(session, catalog, &copied));

    if catalog != copied.catalog || copied.is_doubted {
        session.tenure.check()?;
        // The head never lists a catalog that is not there, wherever this is interrupted.
        if catalog.is_none() {
            session.list_catalog(id, false)?;
        }
        session.lineage.own.write_catalog(id, catalog.as_ref())?;
        session.list_catalog(id, catalog.is_some())?;
    }
    remember(session, id, &copied, catalog.clone());

    for (volume, snapshot) in volume.into_iter().flat_map(|it| it.good().map(move |one| (it, one)))
    {
        let until = safe_until(catalog.as_ref(), snapshot);
        if until != snapshot.safe_until {
            let snapshot = snapshot.number;
            let copy = DataAction::RecordCopy { volume: volume.volume_key(), snapshot, until };
            Handle::current().block_on(session.tenure.propose(copy));
        }
    }
    Ok(extended?)
}

/// Copies the WAL that `catalog` names. A snapshot for which that fails keeps its former WAL.
fn extend_wal(session: &Session, catalog: &mut Volume, copied: &Copied) -> io::Result<()> {
    let volume = catalog.clone();
    let mut result = Ok(());
    for snapshot in &mut catalog.snapshots {
        let Some(part) = copied.part_of(snapshot) else { continue };
        let stored =
            copy_wal(session, Job::Catalog(volume.id), volume.id, wal_head(part), snapshot);
        let stored = session.tenure.unless_damaged(&volume, snapshot.number, stored);
        if !matches!(stored, Ok(Some(()))) {
            snapshot.wal.clone_from(&part.wal);
        }
        result = result.and(stored.map(drop));
    }
    result
}

/// Notes that `catalog` has taken the place of what was known `before`.
fn remember(session: &Session, id: VolumeId, before: &Copied, catalog: Option<Volume>) {
    if before.snapshots().any(|snapshot| safe_until(catalog.as_ref(), snapshot).is_none()) {
        *session.swept_at.lock() = None;
    }

    let mut volumes = session.volumes.lock();
    let copied = volumes.entry(id).or_default();
    copied.arrived.retain(|snapshot| !before.arrived.contains(snapshot));
    copied.is_doubted &= !before.is_doubted;
    copied.catalog = catalog;
    if copied.snapshots().next().is_none() {
        volumes.remove(&id);
    }
}

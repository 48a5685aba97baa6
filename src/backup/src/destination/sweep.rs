//! Deletes from the destination: the objects that this generation no longer needs, and the
//! generations that an administrator has given up.

use std::{
    collections::{BTreeSet, HashSet},
    io,
    time::{Duration, Instant},
};

use swell_records::data::{Snapshot, Volume, VolumeId};
use swell_values::digest::Digest;

use super::{generation::if_intact, session::Session, volumes::for_each_object};

const EVERY: Duration = Duration::from_secs(3600);

/// Whether it is time for a sweep.
pub(super) fn is_due(session: &Session) -> bool {
    session.swept_at.lock().is_none_or(|at| at.elapsed() >= EVERY)
}

/// Deletes the objects that no catalog, backup or job needs. Those of `volumes` stay too, so that a
/// copy that has failed halfway does not begin again.
pub(super) fn sweep(session: &Session, volumes: &[Volume]) -> io::Result<()> {
    *session.swept_at.lock() = Some(Instant::now());
    session.pins.lock().of_ended_jobs = Some(HashSet::new());
    let swept = needed(session, volumes).and_then(|needed| delete_all_but(session, &needed));
    session.pins.lock().of_ended_jobs = None;
    swept.inspect_err(|_| *session.swept_at.lock() = None)
}

/// What lies behind a list that is lost everywhere cannot be read, and so is not needed.
fn needed(session: &Session, volumes: &[Volume]) -> io::Result<HashSet<Digest>> {
    let mut snapshots: Vec<(VolumeId, Snapshot)> = Vec::new();
    for (id, copied) in session.volumes.lock().iter() {
        snapshots.extend(copied.snapshots().map(|snapshot| (*id, snapshot.clone())));
    }
    for volume in volumes {
        let copied = session.copied(volume.id);
        let awaited = volume.good().filter(|snapshot| copied.part_of(snapshot).is_none());
        snapshots.extend(awaited.map(|snapshot| (volume.id, snapshot.clone())));
    }

    let mut needed = HashSet::new();
    for (id, snapshot) in snapshots {
        session.tenure.check()?;
        let key = session.tenure.key_of(id);
        // A broken WAL must not cost the snapshot itself, which can still be salvaged by hand.
        for part in [&Snapshot { wal: None, ..snapshot.clone() }, &snapshot] {
            if_intact(for_each_object(&key, session, part, |digest| _ = needed.insert(digest)))?;
        }
    }

    let entries = session.shelf.lock().entries.clone();
    for entry in entries {
        if_intact(session.lineage.own.for_each_object_of(&entry, |digest| {
            needed.insert(digest);
            Ok(())
        }))?;
    }
    Ok(needed)
}

fn delete_all_but(session: &Session, needed: &HashSet<Digest>) -> io::Result<()> {
    let own = &session.lineage.own;
    let objects = own.path("objects");
    for shard in own.place.list(&objects)?.into_iter().filter(|entry| entry.is_folder) {
        let folder = format!("{objects}/{}", shard.name);
        let mut garbage = Vec::new();
        for entry in own.place.list(&folder)?.into_iter().filter(|entry| !entry.is_folder) {
            // The name of an unfinished file begins with the digest too.
            let digest = entry.name.split('.').next().and_then(|hex| hex.parse::<Digest>().ok());
            let unneeded = digest.filter(|digest| !needed.contains(digest));
            garbage.extend(unneeded.map(|digest| (digest, entry.name)));
        }

        if !garbage.is_empty() {
            session.tenure.confirm()?;
        }
        for (digest, name) in garbage {
            session.tenure.check()?;
            let pins = session.pins.lock();
            if !pins.contains(&digest) {
                own.place.remove(&format!("{folder}/{name}"))?;
            }
            parking_lot::MutexGuard::unlock_fair(pins);
        }
    }
    Ok(())
}

/// Deletes other generations. Their backups go first, so that no restore chooses half of one.
pub(super) fn prune(session: &Session, generations: &BTreeSet<u64>) -> io::Result<()> {
    let own = &session.lineage.own;
    let confirm = || session.tenure.confirm();
    for number in generations {
        let other = own.beside(*number);
        own.place.remove_all(&other.path("backups"), &confirm)?;
        own.place.remove_all(&other.folder(), &confirm)?;
    }
    session.list_other_generations()
}

//! Reads all objects of snapshots and backups again, so that damage is found before a restore needs
//! them. Whichever of the content store and the destination has an intact copy repairs the other.

use std::{collections::HashSet, io, time::Duration};

use swell_records::data::{Snapshot, Volume};
use swell_snapshots::{DataKey, Objects, is_damage};
use swell_values::digest::Digest;

use super::{
    generation::if_intact,
    session::{Job, Session, Tenure},
    volumes::for_each_object,
};

const EVERY_MIN: Duration = Duration::from_secs(20);
const EVERY_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// The bytes that are checked in a second, on average. Downloads from a bucket may cost money, and
/// get about a gigabyte a day.
const RATE: u64 = 2 << 20;
const RATE_OF_BUCKET: u64 = 12 << 10;

/// The time between two checks of this many bytes.
pub(super) fn interval(bytes: u64, is_bucket: bool) -> Duration {
    let rate = if is_bucket { RATE_OF_BUCKET } else { RATE };
    Duration::from_secs(bytes / rate).clamp(EVERY_MIN, EVERY_MAX)
}

/// Checks the snapshots of `volume`, and records those that are beyond repair. `session` is None if
/// the cluster has no destination.
pub(super) fn check_volume(
    tenure: &Tenure,
    session: Option<&Session>,
    volume: &Volume,
) -> io::Result<()> {
    let key = tenure.key_of(volume.id);
    let mut check =
        Check { tenure, session, job: Job::Check(volume.id), key, done: HashSet::new() };
    for number in volume.good().map(|snapshot| snapshot.number) {
        // The snapshot is read again, because its WAL has a new head by now.
        let now = Volume::load(&tenure.backups.node.view(), &volume.volume_key());
        let now = now.map_err(io::Error::other)?;
        let Some(snapshot) = now.as_ref().and_then(|now| now.snapshot(number)) else { continue };
        let part = session.and_then(|it| it.copied(volume.id).part_of(snapshot).cloned());
        let checked = check.snapshot(part.as_ref().unwrap_or(snapshot), part.is_some());
        tenure.unless_damaged(volume, number, checked)?;
    }

    if let Some(session) = session {
        let listed = session.copied(volume.id).catalog;
        if listed.is_some() && if_intact(session.lineage.own.catalog(volume.id))?.is_none() {
            session.volumes.lock().entry(volume.id).or_default().is_doubted = true;
        }
    }
    Ok(())
}

struct Check<'a> {
    tenure: &'a Tenure,
    session: Option<&'a Session>,
    job: Job,
    key: DataKey,
    /// The objects that were found intact, each with whether that was in the destination too.
    done: HashSet<(Digest, bool)>,
}

impl Check<'_> {
    fn snapshot(&mut self, snapshot: &Snapshot, is_copied: bool) -> io::Result<()> {
        let lists: &dyn Objects = match self.session {
            Some(session) => session,
            None => &self.tenure.local,
        };
        let mut objects = Vec::new();
        for_each_object(&self.key, lists, snapshot, |digest| objects.push(digest))?;
        for digest in objects {
            if !self.done.contains(&(digest, is_copied)) {
                self.object(digest, is_copied)?;
                self.done.insert((digest, is_copied));
            }
        }
        Ok(())
    }

    fn object(&self, digest: Digest, is_copied: bool) -> io::Result<()> {
        self.tenure.check()?;
        let here = self.tenure.local.get(digest);
        let Some(session) = self.session else { return self.key.check(digest, &here?) };

        let is_lost_here = here.as_ref().is_err_and(is_damage);
        let object = if is_copied {
            session.copy(self.job, &self.key, digest)?
        } else {
            let object = here.or_else(|_| session.get(digest))?;
            self.key.check(digest, &object)?;
            object
        };
        // The snapshot is safe even if the content store has no room for the object.
        if is_lost_here && let Err(error) = self.tenure.local.put(digest, object) {
            tracing::warn!(%digest, %error, "failed to store an object from the destination");
        }
        Ok(())
    }
}

/// Checks the newest backup of the cluster. If it is damaged, the next one is written at once, and
/// stores again what is lacking.
pub(super) fn check_backup(session: &Session) -> io::Result<()> {
    let own = &session.lineage.own;
    session.tenure.check()?;
    // Only the recovery key could show whether the wrapped key is intact.
    own.wrap_key(&session.recipients)?;

    let Some(newest) = session.shelf.lock().entries.first().cloned() else { return Ok(()) };
    let read = own.backup(newest.point.index).and_then(|entry| {
        own.for_each_object_of(&entry, |digest| {
            session.tenure.check()?;
            own.get(digest).map(drop)
        })
    });
    if if_intact(read)?.is_none() {
        tracing::warn!("the newest backup in the destination is damaged, writing another");
        session.shelf.lock().is_damaged = true;
    }
    Ok(())
}

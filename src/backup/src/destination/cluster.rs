//! Backs up the cluster to the destination: soon after a change that matters, and daily. State and
//! content are streams of chunks, so a backup stores only what is new.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write as _},
    time::{Duration, Instant},
};

use swell_records::event::EventKind;
use swell_snapshots::{DataKey, Objects, stream};
use swell_storage::codec;
use swell_values::{digest::Digest, units::Millis};
use tokio::runtime::Handle;

use super::{
    generation::{BackupEntry, Content, if_intact},
    machine::MachineFiles,
    session::{Job, Session},
};
use crate::{
    contents::{essential_objects, recovery_point},
    error::Result,
    format::Writer,
};

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The pause after a backup is at least the first, and this many times what its state took.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_FACTOR: u32 = 10;
const DAY: Millis = Millis::from_secs(24 * 3600);
/// A backup that lacks objects is repeated after this time.
const INCOMPLETE_FOR: Millis = Millis::from_secs(600);

/// These many of the newest backups are kept, and the last of each of these many days.
const NEWEST_KEPT: usize = 3;
const DAYS_KEPT: usize = 7;

const EVENTS_AT_ONCE: usize = 1024;

/// The beginnings of the events that wait for the daily backup. They are frequent, and what they
/// record is found out again after a restore. A new snapshot is not among them, because the state
/// must know its volume.
const ROUTINE: &[&str] = &[
    "access.",
    "actor.",
    "backup.",
    "build.",
    "condition.",
    "data.snapshot-failed",
    "data.snapshot-requested",
    "environment.requests-",
    "fleet.",
    "instance.",
    "person.signed-",
    "pipeline.poll-failed",
    "secret.read",
    "task.",
    "token.link-used",
];

fn matters(kind: EventKind) -> bool {
    !ROUTINE.iter().any(|start| kind.as_str().starts_with(start))
}

/// Writes a backup if one is due. Returns the time until it should be asked again.
pub(super) fn back_up_if_due(session: &Session, machine: MachineFiles) -> Result<Duration> {
    if !is_due(session, &machine) {
        return Ok(LOOK_EVERY);
    }
    let (entry, cost) = store(session, machine)?;
    session.tenure.check()?;
    session.lineage.own.write_backup(&entry)?;
    shelve(session, entry)?;
    Ok(PAUSE_MIN.max(cost * PAUSE_FACTOR))
}

fn is_due(session: &Session, machine: &MachineFiles) -> bool {
    let node = &session.tenure.backups.node;
    let mut shelf = session.shelf.lock();
    let Some(newest) = shelf.entries.first() else { return true };
    let good_for = if newest.missing_objects == 0 { DAY } else { INCOMPLETE_FOR };
    if shelf.is_damaged || newest.machine != *machine || node.now().since(newest.at) >= good_for {
        return true;
    }

    // Events that are gone may have mattered, and so may those beyond a full page.
    let Ok(events) = node.events().range(shelf.seen, EVENTS_AT_ONCE) else { return true };
    if events.len() == EVENTS_AT_ONCE || events.iter().any(|event| matters(event.kind)) {
        return true;
    }
    shelf.seen = events.last().map_or(shelf.seen, |last| last.seq);
    false
}

/// Stores all objects of a backup. Also returns the time that the state took.
fn store(session: &Session, machine: MachineFiles) -> Result<(BackupEntry, Duration)> {
    let backups = &session.tenure.backups;
    let key = session.lineage.own.backup_key();
    let objects = Pinned(session);
    let began = Instant::now();
    let view = Handle::current().block_on(backups.node.linearizable_view())?;
    let at = backups.node.now();
    let point = recovery_point(&view)?;

    let mut state = stream::Writer::new(&key, &objects);
    let mut frames = Writer::plain(&mut state, &point)?;
    backups.write_state(&view, &mut frames)?;
    frames.finish()?;
    let state = state.finish()?.root;
    let (needed, unreadable) = essential_objects(&view, &backups.content)?;
    drop(view);
    let cost = began.elapsed();

    let stored = store_contents(session, &key, &needed)?;
    let mut list = stream::Writer::new(&key, &objects);
    list.write_all(&codec::encode(&stored).map_err(io::Error::other)?)?;
    let entry = BackupEntry {
        at,
        point,
        state,
        contents: list.finish()?.root,
        content_bytes: stored.iter().map(|content| content.bytes).sum(),
        missing_objects: unreadable + (needed.len() - stored.len()) as u64,
        machine,
    };
    Ok((entry, cost))
}

/// Stores those of `needed` that the newest backup lacks, and returns all that are there.
fn store_contents(
    session: &Session,
    key: &DataKey,
    needed: &BTreeSet<Digest>,
) -> Result<Vec<Content>> {
    let (newest, is_damaged) = {
        let shelf = session.shelf.lock();
        (shelf.entries.first().cloned(), shelf.is_damaged)
    };
    let mut known = BTreeMap::new();
    if let Some(newest) = newest {
        let contents = if_intact(session.lineage.own.contents_of(&newest))?.unwrap_or_default();
        known.extend(contents.into_iter().map(|content| (content.digest, content)));
    }

    let mut stored = Vec::new();
    for digest in needed {
        match known.remove(digest) {
            Some(content)
                if !is_damaged || Pinned(session).missing(&content.objects)?.is_empty() =>
            {
                stored.push(content)
            }
            _ => stored.extend(store_content(session, key, *digest)?),
        }
    }
    Ok(stored)
}

/// None if no server can deliver the object.
fn store_content(session: &Session, key: &DataKey, digest: Digest) -> Result<Option<Content>> {
    let backups = &session.tenure.backups;
    let Some(found) = backups.available(digest)? else { return Ok(None) };
    let pinned = Pinned(session);
    let mut writer = stream::Writer::new(key, &pinned);
    backups.read_object(found, |part| Ok(writer.write_all(part)?))?;
    let stream_root = writer.finish()?.root;

    let mut objects = Vec::new();
    stream::for_each_object(key, &pinned, stream_root, |object| {
        objects.push(object);
        Ok(())
    })?;
    Ok(Some(Content { digest, stream_root, bytes: found.size, objects }))
}

/// Makes `entry` the newest backup, and removes those that have expired.
fn shelve(session: &Session, entry: BackupEntry) -> io::Result<()> {
    let expired = {
        let mut shelf = session.shelf.lock();
        shelf.seen = entry.point.last_event;
        shelf.is_damaged = false;
        shelf.entries.retain(|former| former.point.index != entry.point.index);
        shelf.entries.insert(0, entry);
        expired(&shelf.entries)
    };
    for index in expired {
        session.lineage.own.remove_backup(index)?;
        session.shelf.lock().entries.retain(|entry| entry.point.index != index);
    }
    Ok(())
}

/// The indexes of the `entries` that are no longer kept. The newest complete one always stays,
/// because it may have the last copies of what the later ones lack.
fn expired(entries: &[BackupEntry]) -> Vec<u64> {
    let complete = entries.iter().position(|entry| entry.missing_objects == 0);
    let mut days = BTreeSet::new();
    let mut expired = Vec::new();
    for (place, entry) in entries.iter().enumerate() {
        let is_daily = days.len() < DAYS_KEPT && days.insert(entry.at.0 / DAY.0);
        if place >= NEWEST_KEPT && !is_daily && Some(place) != complete {
            expired.push(entry.point.index);
        }
    }
    expired
}

/// The objects of this generation, pinned for the job that writes a backup.
struct Pinned<'s>(&'s Session);

impl Objects for Pinned<'_> {
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        digests.iter().try_for_each(|digest| self.0.pin(Job::Backup, *digest))?;
        self.0.lineage.own.missing(digests)
    }

    fn put(&self, digest: Digest, bytes: Vec<u8>) -> io::Result<()> {
        self.0.pin(Job::Backup, digest)?;
        self.0.lineage.own.put(digest, bytes)
    }

    fn get(&self, digest: Digest) -> io::Result<Vec<u8>> {
        self.0.lineage.own.get(digest)
    }
}

#[cfg(test)]
mod tests {
    use swell_records::backup::RecoveryPoint;
    use swell_values::units::Timestamp;

    use super::*;

    /// Six backups a day, for ten days. Only the one with `complete` lacks no object.
    fn entries(complete: u64) -> Vec<BackupEntry> {
        let entry = |index: u64| BackupEntry {
            at: Timestamp(index * DAY.0 / 6),
            point: RecoveryPoint { index, ..RecoveryPoint::default() },
            state: Digest::default(),
            contents: Digest::default(),
            content_bytes: 0,
            missing_objects: u64::from(index != complete),
            machine: MachineFiles::default(),
        };
        (0..60).rev().map(entry).collect()
    }

    #[test]
    fn newest_backups_are_kept_with_the_last_of_each_day_and_the_last_complete_one() {
        let expired = expired(&entries(2));
        let kept = Vec::from_iter((0..60).filter(|index| !expired.contains(index)));
        assert_eq!(kept, [2, 23, 29, 35, 41, 47, 53, 57, 58, 59]);
    }

    #[test]
    fn deploys_call_for_a_backup_and_failing_instances_do_not() {
        assert!(matters(EventKind::RolloutDeployed));
        assert!(!matters(EventKind::InstanceFailed));
    }
}

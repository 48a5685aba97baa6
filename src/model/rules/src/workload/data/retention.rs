//! Decides which snapshots are kept. The newest good one always is, and so is the newest one that
//! the destination has.

use std::collections::BTreeSet;

use swell_records::data::{Cause, Purpose, Snapshot, Stage, Transfer, Volume};
use swell_values::{
    check::{Check, is_enforced},
    units::{Millis, Timestamp},
};

const HOUR: Millis = Millis::from_secs(3600);
const DAY: Millis = Millis::from_secs(86_400);
const WEEK: Millis = Millis::from_secs(7 * 86_400);
const DAILY: usize = 7;
const WEEKLY: usize = 4;

/// The most snapshots that one reason keeps for their age alone. It bounds a volume's record.
const RECENT_MAX: usize = 24;

/// The most snapshots that people can ask for in a day.
pub(super) const REQUESTS_MAX: usize = 48;

/// `volume` without the snapshots and the WAL that have expired. None if nothing has.
pub(super) fn pruned(volume: &Volume, now: Timestamp) -> Option<Volume> {
    let needed = needed(volume);
    let kept = &needed | &wanted(volume, now);
    let mut pruned = volume.clone();
    pruned.snapshots.retain(|snapshot| kept.contains(&snapshot.number));
    for snapshot in &mut pruned.snapshots {
        let is_old = now.since(snapshot.until()) > WEEK && !needed.contains(&snapshot.number);
        if is_old && snapshot.wal.take().is_some() {
            snapshot.safe_until = snapshot.safe_until.min(Some(snapshot.at));
        }
    }
    (pruned != *volume).then_some(pruned)
}

/// The restore that made the present data, if no snapshot has been taken of that data yet.
pub(super) fn unsaved_restore(volume: &Volume) -> Option<&Transfer> {
    let transfer = volume.transfer.as_ref()?;
    let is_later = |it: &Snapshot| it.number > transfer.number && it.cause != Cause::Restore;
    let is_restored = transfer.purpose != Purpose::Move
        && matches!(transfer.stage, Stage::Starting | Stage::Done);
    (is_restored && !volume.own().any(is_later)).then_some(transfer)
}

/// The snapshots that stay whatever their age.
fn needed(volume: &Volume) -> BTreeSet<u64> {
    let mut snapshots: Vec<&Snapshot> = volume.open_chains().collect();
    if is_enforced(Check::NewestSnapshotKept) {
        snapshots.extend(volume.own().next());
        snapshots.extend(volume.own().find(|snapshot| snapshot.safe_until.is_some()));
    }
    let mut numbers: BTreeSet<u64> = snapshots.iter().map(|snapshot| snapshot.number).collect();
    numbers.extend(unsaved_restore(volume).and_then(|it| it.source).map(|(number, _)| number));
    if let Some(transfer) = volume.open_transfer() {
        numbers.extend(transfer.source.map(|(number, _)| number));
        numbers.extend(transfer.saved);
    }
    numbers
}

/// The snapshots that the policy keeps.
///
/// A developer can cause snapshots, and may not delete any. So no number of new ones may push out
/// those of another cause, those of earlier hours and days, or a request of the last day.
fn wanted(volume: &Volume, now: Timestamp) -> BTreeSet<u64> {
    let recent = |age: Millis, is_meant: fn(&Snapshot) -> bool| {
        let all = volume.snapshots.iter().rev();
        all.filter(move |it| is_meant(it) && now.since(it.until()) <= age).take(RECENT_MAX)
    };
    let mut snapshots: Vec<&Snapshot> = recent(DAY, |it| it.cause != Cause::Request).collect();
    snapshots.extend(recent(WEEK, |it| it.cause == Cause::Import));
    snapshots.extend(recent(WEEK, |it| it.cause == Cause::Restore));
    snapshots.extend(recent(WEEK, |it| it.wal.is_some() && it.damage.is_none()));

    let requested = volume.snapshots.iter().rev().filter(|it| it.cause == Cause::Request);
    let (of_today, earlier): (Vec<_>, Vec<_>) = requested.partition(|it| now.since(it.at) <= DAY);
    snapshots.extend(of_today);
    snapshots.extend(earlier.into_iter().filter(|it| now.since(it.at) <= WEEK).take(RECENT_MAX));

    if is_enforced(Check::NewestSnapshotKept) {
        let hourly = first_of_each(volume, HOUR, RECENT_MAX).into_iter();
        snapshots.extend(hourly.filter(|snapshot| now.since(snapshot.at) <= DAY));
        snapshots.extend(first_of_each(volume, DAY, DAILY));
        snapshots.extend(first_of_each(volume, WEEK, WEEKLY));
    }
    snapshots.iter().map(|snapshot| snapshot.number).collect()
}

/// The first good snapshot of each of the last `count` periods that have one. Periods without one
/// do not count, so that nothing more is lost while snapshots fail.
fn first_of_each(volume: &Volume, period: Millis, count: usize) -> Vec<&Snapshot> {
    let is_of_cache = |snapshot: &Snapshot| volume.is_exempt && snapshot.cause == Cause::Move;
    let mut snapshots: Vec<&Snapshot> = volume.own().filter(|it| !is_of_cache(it)).collect();
    snapshots.reverse();
    snapshots.dedup_by_key(|snapshot| snapshot.at.0 / period.0);
    snapshots.split_off(snapshots.len().saturating_sub(count))
}

/// Whether people have asked for as many snapshots of `volume` in the last day as they may.
pub(super) fn has_most_requests(volume: &Volume, now: Timestamp) -> bool {
    let is_recent = |it: &&Snapshot| it.cause == Cause::Request && now.since(it.at) <= DAY;
    volume.snapshots.iter().filter(is_recent).count() >= REQUESTS_MAX
}

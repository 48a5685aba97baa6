//! Decides which snapshots are kept. The newest good one always is, and so is the newest one that
//! the destination has.

use std::collections::BTreeSet;

use swell_records::data::{Cause, Snapshot, Volume};
use swell_values::{
    check::{Check, is_enforced},
    units::{Millis, Timestamp},
};

const DAY: Millis = Millis::from_secs(86_400);
const WEEK: Millis = Millis::from_secs(7 * 86_400);
const DAILY: usize = 7;
const WEEKLY: usize = 4;

/// The most snapshots that one reason keeps for their age alone. It bounds a volume's record.
const RECENT_MAX: usize = 24;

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

/// The snapshots that stay whatever their age.
fn needed(volume: &Volume) -> BTreeSet<u64> {
    let mut snapshots: Vec<&Snapshot> = volume.open_chains().collect();
    if is_enforced(Check::NewestSnapshotKept) {
        snapshots.extend(volume.own().next());
        snapshots.extend(volume.own().find(|snapshot| snapshot.safe_until.is_some()));
    }
    let mut numbers: BTreeSet<u64> = snapshots.iter().map(|snapshot| snapshot.number).collect();
    if let Some(transfer) = volume.open_transfer() {
        numbers.extend(transfer.source.map(|(number, _)| number));
        numbers.extend(transfer.saved);
    }
    numbers
}

/// The snapshots that the policy keeps.
fn wanted(volume: &Volume, now: Timestamp) -> BTreeSet<u64> {
    let recent = |age: Millis, is_meant: fn(&Snapshot) -> bool| {
        let all = volume.snapshots.iter().rev();
        all.filter(move |it| is_meant(it) && now.since(it.until()) <= age).take(RECENT_MAX)
    };
    let mut snapshots: Vec<&Snapshot> = recent(DAY, |_| true).collect();
    // Frequent deploys must not push out what a person has asked for, or could undo.
    snapshots.extend(recent(WEEK, |it| matches!(it.cause, Cause::Request | Cause::Import)));
    snapshots.extend(recent(WEEK, |it| it.cause == Cause::Restore));
    snapshots.extend(recent(WEEK, |it| it.wal.is_some() && it.damage.is_none()));
    if !volume.is_exempt && is_enforced(Check::NewestSnapshotKept) {
        snapshots.extend(newest_of_each(volume, DAY, DAILY));
        snapshots.extend(newest_of_each(volume, WEEK, WEEKLY));
    }
    snapshots.iter().map(|snapshot| snapshot.number).collect()
}

/// The newest good snapshot of each of the last `count` periods that have one. Periods without one
/// do not count, so that nothing more is lost while snapshots fail.
fn newest_of_each(volume: &Volume, period: Millis, count: usize) -> Vec<&Snapshot> {
    let mut snapshots: Vec<&Snapshot> = volume.own().collect();
    snapshots.dedup_by_key(|snapshot| snapshot.at.0 / period.0);
    snapshots.truncate(count);
    snapshots
}

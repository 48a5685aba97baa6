//! Decides when a volume gets its next snapshot.

use swell_records::{
    data::{Failure, FailureKind, Volume},
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};
use swell_values::units::{Millis, Timestamp};

use super::{jobs::is_ready, volumes::settings_of};
use crate::workload::reported::Reported;

/// How long a snapshot gives way to a rollout, which may replace the instance that it would copy.
const YIELDS_FOR: Millis = Millis::from_secs(3600);

/// A snapshot is overdue this long after it was due.
const OVERDUE_AFTER: Millis = Millis::from_secs(3 * 3600);

const CLOCKS_DIFFER_MAX: Millis = Millis::from_secs(60);

/// The least time between two base backups, if the WAL of the first one has broken off.
const NEW_CHAIN_AFTER: Millis = Millis::from_secs(60);

/// Whether the schedule calls for a snapshot now, and the target can take it.
pub(super) fn is_due<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    volume: &Volume,
    now: Timestamp,
) -> Result<bool, TablesError> {
    if volume.job.is_some() || volume.open_transfer().is_some() {
        return Ok(false);
    }
    let Some(mut due) = due_at(tables, deployment, volume, now)? else { return Ok(false) };
    if deployment.running_rollout().is_some() {
        due = due.plus(YIELDS_FOR);
    }
    if let Some(failure) = &volume.failure {
        due = retry_at(failure, now);
    }
    Ok(due <= now && is_ready(tables, volume.home.index)? && serves(tables, deployment, volume)?)
}

/// Whether a snapshot should long have been taken. A service that does not serve has conditions of
/// its own, and its data does not change.
pub(crate) fn is_overdue<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    volume: &Volume,
    now: Timestamp,
) -> Result<bool, TablesError> {
    let is_late =
        due_at(tables, deployment, volume, now)?.is_some_and(|at| at.plus(OVERDUE_AFTER) < now);
    Ok(is_late && serves(tables, deployment, volume)?)
}

fn due_at<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    volume: &Volume,
    now: Timestamp,
) -> Result<Option<Timestamp>, TablesError> {
    if !volume.is_in_use || volume.is_exempt {
        return Ok(None);
    }
    let Some(settings) = settings_of(tables, deployment, volume)? else { return Ok(None) };
    let newest = volume.own().next().filter(|snapshot| snapshot.number > volume.since_number);
    let Some(newest) = newest else { return Ok(Some(past(volume.since, now))) };
    let has_lost_chain = newest.wal.as_ref().is_some_and(|wal| !wal.is_open);
    let every = if has_lost_chain { NEW_CHAIN_AFTER } else { settings.backup.every };
    Ok(Some(past(newest.at, now).plus(every)))
}

/// Each attempt that is too slow has paused the service for nothing, so it is repeated seldom.
fn retry_at(failure: &Failure, now: Timestamp) -> Timestamp {
    let seconds = if failure.kind == FailureKind::TooSlow { 3600 } else { 60 };
    past(failure.at, now).plus(Millis::from_secs(seconds))
}

/// A recorded time that lies ahead comes from a clock that had jumped. It counts as long ago, since
/// there would otherwise be no snapshot until then.
fn past(at: Timestamp, now: Timestamp) -> Timestamp {
    if at.since(now) > CLOCKS_DIFFER_MAX { Timestamp(0) } else { at }
}

fn serves<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    volume: &Volume,
) -> Result<bool, TablesError> {
    let home = volume.home.index;
    let reported = Reported::of(tables, &volume.deployment, &[home].into())?;
    let is_serving = !reported.service(&volume.service).serving.is_empty();
    Ok(is_serving && !deployment.fence.targets.contains(home))
}

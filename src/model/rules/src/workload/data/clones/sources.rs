//! Gets the fresh snapshots that a clone waits for.

use swell_records::{
    clone::{ClonedData, ClonedVolume, DataClone, Obstacle},
    data::{Cause, Source, Until, Volume, Work},
    tables::{ReadTables, Tables, TablesError},
};
use swell_values::units::Timestamp;

use crate::{
    context::Context,
    workload::data::{comparison, guard::has_intact_wal, jobs},
};

/// What one volume of a clone needs now.
enum Step {
    Begin(Box<Volume>, Work),
    Become(ClonedData),
    GiveUp,
}

/// The newest moment that the snapshots of `volume` have.
pub(super) fn newest(volume: &Volume) -> Option<Source> {
    let present = volume.own().filter(|snapshot| snapshot.number > volume.since_number);
    present.max_by_key(|snapshot| snapshot.until()).map(|it| Source::of(it, Until::End))
}

/// Whether [`advance`] has something to do.
pub(super) fn is_due<T: ReadTables>(
    tables: &T,
    clone: &DataClone,
    now: Timestamp,
) -> Result<bool, TablesError> {
    for cloned in &clone.volumes {
        if step_of(tables, cloned, now)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Asks for the snapshots that `clone` lacks, and notes those that have arrived.
pub(super) fn advance<T: Tables>(
    context: &mut Context<'_, T>,
    clone: &mut DataClone,
) -> Result<Result<(), Obstacle>, TablesError> {
    for cloned in &mut clone.volumes {
        match step_of(context.tables, cloned, context.at)? {
            None => continue,
            Some(Step::GiveUp) => return Ok(Err(Obstacle::NoSnapshot)),
            Some(Step::Become(data)) => cloned.data = data,
            Some(Step::Begin(mut volume, work)) => {
                let home = volume.home.index;
                jobs::begin(context, &mut volume, home, work)?;
                cloned.data = ClonedData::Awaited(volume.last_number);
                jobs::save(context, *volume)?;
            }
        }
        clone.revision = context.index;
    }
    Ok(Ok(()))
}

fn step_of<T: ReadTables>(
    tables: &T,
    cloned: &ClonedVolume,
    now: Timestamp,
) -> Result<Option<Step>, TablesError> {
    let awaited = match cloned.data {
        ClonedData::Snapshot(_) | ClonedData::Empty => return Ok(None),
        ClonedData::Awaited(number) => Some(number),
        ClonedData::Wanted => None,
    };
    let Some(volume) = Volume::load(tables, &cloned.volume)? else { return Ok(Some(Step::GiveUp)) };
    let job = volume.job.as_ref();
    if awaited.is_some() && awaited == job.map(|job| job.number) {
        return Ok(None);
    }

    // PostgreSQL's WAL is at most seconds old. A restore point brings it up to date, unless a base
    // backup is in the way, which may run for hours.
    let has_wal = has_intact_wal(&volume, now);
    let is_backing_up = job.is_some_and(|job| matches!(job.work, Work::Snapshot { .. }));
    let is_fresh = |source: &Source| match awaited {
        Some(number) => has_wal || source.snapshot >= number,
        None => has_wal && is_backing_up,
    };
    if let Some(source) = newest(&volume).filter(is_fresh) {
        return Ok(Some(Step::Become(ClonedData::Snapshot(source))));
    }

    let is_busy = job.is_some() || comparison::is_due(&volume);
    Ok(match awaited {
        // Another job has taken the place of the snapshot.
        Some(_) if is_busy => Some(Step::Become(ClonedData::Wanted)),
        Some(_) => Some(Step::GiveUp),
        None if !jobs::is_ready(tables, volume.home.index)? => Some(Step::GiveUp),
        None if is_busy => None,
        None if has_wal => Some(Step::Begin(Box::new(volume), Work::Mark)),
        None => {
            let work = Work::Snapshot { cause: Cause::Schedule, is_stopped: false };
            Some(Step::Begin(Box::new(volume), work))
        }
    })
}

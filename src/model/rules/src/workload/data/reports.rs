//! Applies what agents report about their jobs and about the WAL. A target is believed only about
//! the job that it has, and nothing that it says removes a snapshot.

use swell_records::{
    data::{
        Cause, DataRejection, FailureKind, GuardState, Job, JobReport, Method, Snapshot, Volume,
        Wal, Work,
    },
    event::{DataKey, EventKind},
    fleet::Target,
    rejection::RuleError,
    tables::{Tables, key},
};
use swell_values::{
    digest::Digest,
    units::{Millis, Timestamp},
};

use super::{
    comparison, guard,
    jobs::{event, failure, note_failure},
    transfer,
};
use crate::context::Context;

/// How a WAL has grown. The fields are those of the action `ExtendWal`.
pub(super) struct Extension {
    pub snapshot: u64,
    pub from: u64,
    pub end: u64,
    pub head: Option<Digest>,
    pub age: Option<Millis>,
}

fn check_agent<T: Tables>(context: &Context<'_, T>, target: u32) -> Result<(), RuleError> {
    let target: Option<Target> = context.tables.get(&key(target))?;
    if target.is_some_and(|target| target.info.name.as_str() == context.principal.name) {
        return Ok(());
    }
    Err(DataRejection::NotWorker.into())
}

pub(super) fn on_job<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    number: u64,
    report: &JobReport,
) -> Result<(), RuleError> {
    let job = volume.job.clone().filter(|job| job.number == number && answers(&job.work, report));
    let job = job.ok_or(DataRejection::NotWorker)?;
    check_agent(context, job.target)?;

    match report {
        JobReport::Copied => {
            settle_own_guard(volume, &job, context.at);
            return Ok(());
        }
        JobReport::Inspected(found) => {
            return Ok(comparison::record(context, volume, &job, *found)?);
        }
        JobReport::Failed { kind, why } => return fail_job(context, volume, *kind, why),
        JobReport::Stored { .. } => add_snapshot(context, volume, &job, report),
        JobReport::Marked { position } => guard::mark(volume, Some(*position), context.at),
        JobReport::NoData | JobReport::Done => {}
    }
    volume.job = None;
    transfer::proceed(context, volume, Some((number, report)))
}

fn answers(work: &Work, report: &JobReport) -> bool {
    match (work, report) {
        (_, JobReport::Failed { .. }) => true,
        (Work::Snapshot { is_stopped, .. }, JobReport::NoData) => *is_stopped,
        (Work::Snapshot { .. }, JobReport::Copied | JobReport::Stored { .. }) => true,
        (Work::Snapshot { cause: Cause::Deploy(_), .. }, JobReport::Inspected(_)) => true,
        (Work::Mark, JobReport::Marked { .. } | JobReport::Inspected(_)) => true,
        (Work::Inspect, JobReport::Inspected(_)) => true,
        (Work::Prefetch { .. } | Work::Stage(_) | Work::Install { .. }, JobReport::Done) => true,
        _ => false,
    }
}

fn settle_own_guard(volume: &mut Volume, job: &Job, now: Timestamp) {
    if matches!(job.work, Work::Snapshot { cause: Cause::Deploy(_), .. }) {
        volume.settle_guards(job.number, GuardState::Taken, now);
    }
}

/// Ends the job of `volume`, which has failed.
pub(super) fn fail_job<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    kind: FailureKind,
    why: &str,
) -> Result<(), RuleError> {
    let Some(job) = volume.job.take() else { return Ok(()) };
    let is_in_transfer = volume.open_transfer().is_some();
    match job.work {
        // The migration's effect stays unknown, and the snapshots are none the worse.
        Work::Inspect => {
            volume.comparison = None;
            Ok(())
        }
        // The early copy only shortens a move's downtime. A service that cannot be copied while it
        // runs can still move, and one that is down has no downtime to save. The copy after the
        // stop also finds out whether the data is there at all.
        Work::Snapshot { is_stopped: false, .. }
            if is_in_transfer
                && (kind == FailureKind::TooSlow || transfer::is_down(context.tables, volume)?) =>
        {
            transfer::proceed(context, volume, None)
        }
        _ if is_in_transfer => transfer::fail(context, volume, failure(context.at, kind, why)),
        // The WAL no longer counts as intact, so the deploy gets a whole snapshot instead.
        Work::Mark => {
            note_wal_failure(context, volume, kind, why);
            Ok(())
        }
        _ => {
            note_failure(context, volume, kind, why);
            Ok(())
        }
    }
}

fn add_snapshot<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    job: &Job,
    report: &JobReport,
) {
    let JobReport::Stored { root, bytes, method, age, pause, wal_start } = *report else { return };
    let Work::Snapshot { cause, .. } = job.work else { return };
    let at = Timestamp(context.at.0.saturating_sub(age.0)).max(job.since.min(context.at));
    let streams = method == Method::BaseBackup && volume.is_in_use && !volume.is_exempt;
    let new_wal = |end| Wal { head: None, end, until: at, is_open: streams, marks: Vec::new() };
    let basis = std::mem::take(&mut volume.basis);
    volume.snapshots.push(Snapshot {
        number: job.number,
        at,
        cause,
        method,
        root,
        bytes,
        pause,
        directories: volume.directories.clone(),
        target: volume.home.name.clone(),
        release: basis.release,
        application: basis.application,
        secrets: basis.secrets,
        undone_migrations: basis.undone_migrations,
        wal: wal_start.map(new_wal),
        safe_until: None,
        damage: None,
    });
    volume.failure = None;
    settle_own_guard(volume, job, context.at);
    // A deploy that waits for a person tries again, now that snapshots work.
    volume.guards.retain(|guard| guard.state != GuardState::Failed);
    event(context, volume, EventKind::DataSnapshotTaken)
        .data(DataKey::Snapshot, job.number)
        .data(DataKey::SizeBytes, bytes);
}

pub(super) fn extend_wal<T: Tables>(
    context: &Context<'_, T>,
    volume: &mut Volume,
    Extension { snapshot, from, end, head, age }: Extension,
) -> Result<(), RuleError> {
    check_agent(context, volume.home.index)?;
    let snapshot = volume.snapshots.iter_mut().find(|it| it.number == snapshot);
    let wal = snapshot.and_then(|snapshot| snapshot.wal.as_mut());
    let wal = wal.filter(|wal| wal.is_open && wal.end == from && from <= end);
    let wal = wal.ok_or(DataRejection::NotWorker)?;
    wal.end = end;
    wal.head = head.or(wal.head);
    if let Some(age) = age {
        wal.until = Timestamp(context.at.0.saturating_sub(age.0));
    }
    volume.wal_failure = None;
    Ok(())
}

pub(super) fn fail_wal<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    kind: FailureKind,
    why: &str,
) -> Result<(), RuleError> {
    check_agent(context, volume.home.index)?;
    note_wal_failure(context, volume, kind, why);
    Ok(())
}

fn note_wal_failure<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    kind: FailureKind,
    why: &str,
) {
    if kind == FailureKind::WalLost {
        if volume.open_chains().next().is_some() {
            event(context, volume, EventKind::DataWalBroken).why(why);
        }
        volume.close_chains();
    }
    volume.wal_failure = Some(failure(context.at, kind, why));
}

//! Decides when the backups of an application are restored into a clone, and records the result.

use swell_records::{
    clone::{
        BackupTest, ClonePurpose, CloneReport, ClonedData, ClonedVolume, DataClone, Obstacle,
        TestOutcome,
    },
    data::{Cause, Home, Snapshot, Source, Until, Volume},
    event::{DataKey, EventKind},
    rejection::RuleError,
    rollout::Deployment,
    tables::{ReadTables, Tables, TablesError},
    task::TaskHistory,
};
use swell_values::{
    ids::ReleaseId,
    text::{TEXT_BYTES_MAX, cut},
    units::{Millis, Timestamp},
};

use super::{
    record,
    rehearsal::{unless_unused, used_volumes},
};
use crate::{
    context::Context,
    workload::data::{
        jobs,
        plan::{former_secrets, holds_schema},
        volumes::read_release,
    },
};

/// The time after which a backup that has passed is tested again.
const TEST_EVERY: Millis = Millis::from_secs(7 * 86_400);
/// The same, for one that has not.
const RETRY_AFTER: Millis = Millis::from_secs(3600);
/// The longest time for one test.
pub(super) const TIME_LIMIT: Millis = Millis::from_secs(6 * 3600);

/// A test that can begin.
pub(super) struct Test {
    target: Home,
    releases: Vec<ReleaseId>,
    volumes: Vec<ClonedVolume>,
}

/// The newest snapshot of the present data that the destination has.
fn newest_backup(volume: &Volume) -> Option<&Snapshot> {
    let present = volume.own().filter(|it| it.number > volume.since_number);
    present.filter(|it| it.safe_until.is_some()).max_by_key(|it| it.safe_until)
}

/// Whether the backup of `volume` should be tested at `now`.
pub(super) fn is_due(volume: &Volume, now: Timestamp) -> bool {
    let Some(backup) = newest_backup(volume) else { return false };
    if !volume.is_in_use || volume.is_exempt {
        return false;
    }
    let Some(test) = &volume.test else { return true };
    if matches!(test.outcome, TestOutcome::Healthy(_)) {
        return now.since(test.at) > TEST_EVERY;
    }
    // A person who has mended the cause takes a snapshot, and wants to know at once.
    let is_requested = backup.number > test.snapshot && backup.cause == Cause::Request;
    is_requested || now.since(test.at) > RETRY_AFTER
}

/// The test that `application` should begin at `now`, if any.
pub(super) fn wanted<T: ReadTables>(
    tables: &T,
    application: &Deployment,
    now: Timestamp,
) -> Result<Option<Test>, TablesError> {
    let is_at_rest = application.open_rollouts().next().is_none()
        && application.transfer.is_none()
        && !application.is_detached();
    if !is_at_rest || !DataClone::of(tables, &application.id())?.is_empty() {
        return Ok(None);
    }
    let Some(release) = read_release(tables, application.stable.as_ref())? else { return Ok(None) };
    let volumes = used_volumes(tables, application)?;
    let history = TaskHistory::load(tables, &application.pipeline, &application.environment)?;
    let migrated_at = history.migrations.first().and_then(|migration| migration.ended_at);

    // The running release would fail on data from before its migration, which is no fault of the
    // backup. The test then starts only the accessories.
    let mut starts_application = true;
    let mut cloned = Vec::new();
    for volume in &volumes {
        let holds_schema = unless_unused(holds_schema(tables, volume))?;
        let mut backup = newest_backup(volume);
        if volume.is_exempt || !has_same_secrets(tables, volume, backup)? {
            backup = None;
        }
        let fits = backup.is_some_and(|it| !holds_schema || it.safe_until >= migrated_at);
        starts_application &= fits || volume.is_exempt && !holds_schema;
        let data = backup.map(|backup| ClonedData::Snapshot(Source::of(backup, Until::End)));
        let data = data.unwrap_or(ClonedData::Empty);
        cloned.push(ClonedVolume { volume: volume.volume_key(), holds_schema, data });
    }

    let mut releases = record::accessory_releases(tables, application)?;
    if starts_application {
        releases.push(release.id.clone());
    } else {
        cloned.retain(|it| it.volume.deployment.pipeline.is_accessory());
    }
    let is_tested = |volume: &&Volume| {
        cloned.iter().any(|it| it.volume == volume.volume_key() && it.data != ClonedData::Empty)
    };
    if !volumes.iter().filter(is_tested).any(|volume| is_due(volume, now)) {
        return Ok(None);
    }
    let target = record::choose_target(tables, application, &release, &volumes, 0)?;
    Ok(target.map(|target| Test { target, releases, volumes: cloned }))
}

/// Whether the passwords in `backup` are those that its accessory runs with now.
fn has_same_secrets<T: ReadTables>(
    tables: &T,
    volume: &Volume,
    backup: Option<&Snapshot>,
) -> Result<bool, TablesError> {
    let Some(backup) = backup else { return Ok(true) };
    let former = former_secrets(tables, volume, backup);
    unless_unused(former.map(|(usable, revoked)| usable.is_empty() && revoked.is_empty()))
}

pub(super) fn begin<T: Tables>(
    context: &mut Context<'_, T>,
    application: &Deployment,
    Test { target, releases, volumes }: Test,
) -> Result<(), TablesError> {
    let purpose = ClonePurpose::BackupTest;
    let clone = record::new(context, &application.id(), purpose, target, TIME_LIMIT)?;
    context.tables.put(&DataClone { releases, volumes, ..clone })
}

/// Records `report` in each volume that `clone` has restored.
pub(super) fn conclude<T: Tables>(
    context: &mut Context<'_, T>,
    clone: &DataClone,
    report: &CloneReport,
) -> Result<(), RuleError> {
    let is_restored = |it: &&ClonedVolume| matches!(it.data, ClonedData::Snapshot(_));
    let restored = Vec::from_iter(clone.volumes.iter().filter(is_restored));
    for cloned in &restored {
        let ClonedData::Snapshot(source) = &cloned.data else { continue };
        let Some(mut volume) = Volume::load(context.tables, &cloned.volume)? else { continue };
        let outcome = match report {
            CloneReport::Healthy(took) => TestOutcome::Healthy(*took),
            CloneReport::Stopped(obstacle) => TestOutcome::Untested(obstacle.clone()),
            CloneReport::Broken { deployment, why } => {
                // An application without data of its own fails on that of its accessories.
                let has_own = restored.iter().any(|it| it.volume.deployment == *deployment);
                if volume.deployment == *deployment || !has_own {
                    TestOutcome::Failed(cut(why, TEXT_BYTES_MAX))
                } else {
                    let why = format!("the backup of {deployment} failed first");
                    TestOutcome::Untested(Obstacle::Other(why))
                }
            }
            CloneReport::Rehearsed(_) => continue,
        };
        record_test(context, &mut volume, source.snapshot, outcome);
        jobs::save(context, volume)?;
    }
    Ok(())
}

fn record_test<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &mut Volume,
    snapshot: u64,
    outcome: TestOutcome,
) {
    let verdict = match outcome {
        TestOutcome::Healthy(_) => "healthy",
        TestOutcome::Failed(_) => "failed",
        TestOutcome::Untested(_) => "untested",
    };
    let at = context.at;
    let event = jobs::event(context, volume, EventKind::DataBackupTested);
    event.data(DataKey::Snapshot, snapshot).data(DataKey::Verdict, verdict);
    if let TestOutcome::Healthy(took) = outcome {
        event.data(DataKey::DurationMs, took.0);
    }

    // Only a test that passes clears a failure.
    let earlier = volume.test.take().map(|test| test.outcome);
    let outcome = match (outcome, earlier) {
        (TestOutcome::Untested(_), Some(failed @ TestOutcome::Failed(_))) => failed,
        (outcome, _) => outcome,
    };
    volume.test = Some(BackupTest { snapshot, at, outcome });
}

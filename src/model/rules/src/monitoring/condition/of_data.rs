//! Finds the conditions of volumes: whatever would cost data if a machine were lost now.

use swell_records::{
    clone::TestOutcome,
    condition::ConditionKind,
    data::{Destination, Failure, FailureKind, Volume, VolumeName},
    remedy::{DataRemedy, Remedy, Step},
    rollout::Deployment,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError},
};
use swell_values::units::{Millis, Timestamp};

use super::finding::{Cause, DataProblem, Finding};
use crate::workload::data::{INSTANCES_MAX, crowded_service, is_overdue};

/// How far the destination may lag behind a snapshot. A large one takes a while to copy.
const COPIED_WITHIN: Millis = Millis::from_secs(3600);

/// The conditions of all volumes at the wall-clock time `now`.
pub(super) fn find<T: ReadTables>(tables: &T, now: Timestamp) -> Result<Vec<Finding>, TablesError> {
    let destination = Destination::load(tables)?;
    let mut found = Vec::new();
    for volume in tables.scan::<Volume>(&Scan::all(), SCAN_RECORDS_MAX)? {
        if volume.is_orphaned {
            continue;
        }
        let mut problems = Vec::from_iter(damage(&volume));
        if volume.is_in_use && !volume.is_exempt {
            problems.extend(failed_test(&volume));
            problems.extend(missed_snapshot(tables, &volume, now)?);
            problems.extend(volume.wal_failure.clone().map(DataProblem::WalBroken));
            problems.extend(missing_copy(&volume, destination.as_ref(), now));
        }
        for problem in problems {
            found.push(finding(&volume, volume.name(tables)?, problem));
        }
    }
    for deployment in tables.scan::<Deployment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let Some(service) = crowded_service(tables, &deployment)? else { continue };
        let id = deployment.id();
        let remedies = vec![DataRemedy::Exempt(service.clone()).into()];
        let cause = Cause::TooManyVolumes { deployment: id.clone(), service, most: INSTANCES_MAX };
        let finding = Finding::of_deployment(&id, "data", ConditionKind::DataSnapshotFailed, cause);
        found.push(Finding { remedies, ..finding });
    }
    Ok(found)
}

fn damage(volume: &Volume) -> Option<DataProblem> {
    let mut snapshots = volume.snapshots.iter().rev();
    snapshots
        .find_map(|it| Some(DataProblem::Damaged { snapshot: it.number, why: it.damage.clone()? }))
}

fn failed_test(volume: &Volume) -> Option<DataProblem> {
    let test = volume.test.as_ref()?;
    let has_failed = matches!(test.outcome, TestOutcome::Failed(_));
    has_failed.then_some(DataProblem::TestFailed { snapshot: test.snapshot })
}

fn missed_snapshot<T: ReadTables>(
    tables: &T,
    volume: &Volume,
    now: Timestamp,
) -> Result<Option<DataProblem>, TablesError> {
    if let Some(failure) = &volume.failure {
        return Ok(Some(DataProblem::Failed(failure.clone())));
    }
    let deployment = Deployment::load(tables, &volume.deployment)?;
    let newest = volume.own().next().map(|snapshot| snapshot.at);
    Ok(is_overdue(tables, &deployment, volume, now)?.then_some(DataProblem::Overdue { newest }))
}

fn missing_copy(
    volume: &Volume,
    destination: Option<&Destination>,
    now: Timestamp,
) -> Option<DataProblem> {
    let Some(destination) = destination else { return Some(DataProblem::NoDestination) };
    let safe_until = volume.safe_until();
    let is_late = |moment: Timestamp| {
        safe_until.is_none_or(|safe| safe < moment)
            && now.since(moment.max(volume.since)) > COPIED_WITHIN
    };
    let wal_lags = volume
        .own()
        .any(|it| it.safe_until.is_some_and(|safe| it.until().since(safe) > COPIED_WITHIN));
    let lags = volume.own().any(|snapshot| is_late(snapshot.at)) || wal_lags;
    if lags {
        return Some(DataProblem::NotCopied { safe_until });
    }
    destination.is_on_server.then_some(DataProblem::DestinationOnServer)
}

fn finding(volume: &Volume, name: VolumeName, problem: DataProblem) -> Finding {
    let snapshot = || DataRemedy::Snapshot(name.clone()).into();
    let (kind, remedies) = match &problem {
        DataProblem::Damaged { snapshot: number, .. } => {
            let remove = DataRemedy::RemoveSnapshot { volume: name.clone(), snapshot: *number };
            (ConditionKind::DataDamaged, vec![remove.into()])
        }
        // The backup of a snapshot that a person asks for is tested at once.
        DataProblem::TestFailed { .. } => {
            let show = DataRemedy::Show(name.clone()).into();
            (ConditionKind::DataTestFailed, vec![snapshot(), show])
        }
        DataProblem::Failed(failure) => {
            (ConditionKind::DataSnapshotFailed, for_failure(volume, &name, failure))
        }
        DataProblem::Overdue { .. } => (ConditionKind::DataSnapshotFailed, vec![snapshot()]),
        DataProblem::WalBroken(_) => (ConditionKind::WalBroken, vec![snapshot()]),
        DataProblem::NotCopied { .. } => {
            (ConditionKind::DataNotCopied, vec![DataRemedy::ShowDestination.into()])
        }
        DataProblem::NoDestination | DataProblem::DestinationOnServer => {
            (ConditionKind::NoDestination, vec![DataRemedy::SetDestination.into()])
        }
    };
    let aspect = format!("data/{}/{}", volume.id, kind.name());
    let cause = Cause::Data { volume: name, target: volume.home.name.clone(), problem };
    Finding { remedies, ..Finding::of_deployment(&volume.deployment, &aspect, kind, cause) }
}

/// What lets the snapshots of `volume` succeed again.
fn for_failure(volume: &Volume, name: &VolumeName, failure: &Failure) -> Vec<Remedy> {
    let target = volume.home.name.clone();
    vec![match failure.kind {
        FailureKind::TooSlow => DataRemedy::ChooseMethod(volume.service.clone()).into(),
        FailureKind::TargetFull => DataRemedy::FreeSpace(target).into(),
        FailureKind::Unreachable => Step::StartAgent(target).into(),
        _ => DataRemedy::Snapshot(name.clone()).into(),
    }]
}

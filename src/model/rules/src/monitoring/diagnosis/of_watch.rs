//! Takes the findings of the watch over a rollout. No other part of the diagnosis reads the watch.

use swell_records::{
    data::VolumeName,
    rollout::{
        RolloutHead,
        finding::{Finding, FindingKind, Obstacle},
        watch::{Watch, WatchPhase},
    },
    tables::{ReadTables, TablesError, key},
};

use super::{Case, Cause, Suspicion, of_releases::against, of_switches::named_snapshots};
use crate::rollout::migration;

/// What the watch is doing, and what it has found about failures that go on.
pub(super) fn cause<T: ReadTables>(case: &Case<'_, T>) -> Result<Option<Cause>, TablesError> {
    let Some(watch) = case.deployment.open_watch() else { return Ok(None) };
    if !case.health.has_failures() {
        return Ok(None);
    }
    if let WatchPhase::Withdrawn(test) | WatchPhase::Returned(test) = watch.phase {
        let rollout: Option<RolloutHead> = case.tables.get(&key(watch.rollout.0))?;
        let migration = match rollout {
            Some(rollout) if test.trigger.follows_migration => {
                migration::of(case.tables, &rollout)?
            }
            _ => None,
        };
        let has_result =
            watch.lasting_finding().is_some_and(|it| matches!(it.kind, FindingKind::Untested(_)));
        if case.deployment.withdrawal().is_some() || !has_result {
            return Ok(Some(Cause::WithdrawalRunning { release: watch.new.clone(), migration }));
        }
    }
    match watch.lasting_finding() {
        Some(finding) => of_finding(case, watch, finding),
        None => Ok(None),
    }
}

fn of_finding<T: ReadTables>(
    case: &Case<'_, T>,
    watch: &Watch,
    finding: &Finding,
) -> Result<Option<Cause>, TablesError> {
    let Watch { rollout, old, new, .. } = watch.clone();
    Ok(Some(match (&finding.kind, finding.migration.clone()) {
        (FindingKind::RollbackIsWorse, _) => Cause::RollbackMadeWorse(new),
        (FindingKind::Untested(Obstacle::DataChanged), migration) => {
            let snapshots = snapshots(case, watch)?;
            Cause::DataChanged { rollout, release: new, migration, snapshots }
        }
        (FindingKind::MigrationBrokeBoth, Some(migration)) => {
            Cause::MigrationBrokeBoth { rollout, migration, snapshots: snapshots(case, watch)? }
        }
        (
            FindingKind::MigrationBrokeOld | FindingKind::MovedForward | FindingKind::OldIsWorse,
            Some(migration),
        ) => Cause::MigrationBrokeOld { migration, old },
        (FindingKind::OldIsWorse | FindingKind::Untested(Obstacle::OldDidWorse), _)
            if case.deployment.rollout.is_none() =>
        {
            Cause::OldIsWorse { old, new }
        }
        (FindingKind::Elsewhere, _) => Cause::OutageElsewhere(new),
        // A release that fails its first users is suspect, however long after its deploy they come.
        (FindingKind::Untested(obstacle), _)
            if !obstacle.is_cause()
                && *obstacle != Obstacle::WithdrawalsUsed
                && watch.probation_until.is_some()
                && case.rollout.is_none() =>
        {
            against(case, &new, Suspicion::BeganAtSwitch)?
        }
        _ => return Ok(None),
    }))
}

/// The snapshots that were taken before the watched rollout.
fn snapshots<T: ReadTables>(
    case: &Case<'_, T>,
    watch: &Watch,
) -> Result<Vec<(VolumeName, u64)>, TablesError> {
    let Some(rollout) = case.tables.get::<RolloutHead>(&key(watch.rollout.0))? else {
        return Ok(Vec::new());
    };
    named_snapshots(case.tables, &rollout)
}

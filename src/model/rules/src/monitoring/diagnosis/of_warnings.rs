//! Finds what may fail no request: memory kills, scheduled jobs that fail or stand still, and
//! routes whose use has changed.

use swell_records::{
    condition::kind::LISTED_FOR,
    health::MemoryKill,
    rollout::RolloutHead,
    tables::{ReadTables, TablesError, key},
    task::{TaskExit, TaskHistory, TaskRun, Trigger},
};
use swell_values::{ids::TargetName, units::Millis};

use super::{Case, Cause};
use crate::workload::task::decide::{TaskWait, waits_for};

/// How long a memory kill explains failures. Its time is recorded only once a minute.
const KILL_EXPLAINS_FOR: Millis = Millis::from_secs(180);

/// The last memory kill within a day, while its release still serves.
pub(super) fn memory_kill<T: ReadTables>(case: &Case<'_, T>) -> Option<Cause> {
    kill_within(case, LISTED_FOR)
}

/// The same, if it is recent enough to explain the present failures.
pub(super) fn recent_memory_kill<T: ReadTables>(case: &Case<'_, T>) -> Option<Cause> {
    kill_within(case, KILL_EXPLAINS_FOR)
}

fn kill_within<T: ReadTables>(case: &Case<'_, T>, time: Millis) -> Option<Cause> {
    let kill: &MemoryKill = case.deployment.memory_kill.as_deref()?;
    let counts = case.is_within(kill.at, time) && case.deployment.may_serve(&kill.release);
    counts.then(|| Cause::MemoryKill(kill.clone()))
}

/// The warnings about routes of the running rollout, or of the one that brought the stable release
/// within a day.
pub(super) fn routes<T: ReadTables>(case: &Case<'_, T>) -> Result<Vec<Cause>, TablesError> {
    let deployment = case.deployment;
    let deployed = deployment.history.iter().find(|past| {
        deployment.stable.as_ref() == Some(&past.release) && case.is_within(past.at, LISTED_FOR)
    });
    let Some(id) = deployment.rollout.or(deployed.map(|past| past.rollout)) else {
        return Ok(Vec::new());
    };
    let Some(RolloutHead { release, findings, .. }) = case.tables.get(&key(id.0))? else {
        return Ok(Vec::new());
    };
    let cause = |warning| Cause::RouteUse { release: release.clone(), warning };
    Ok(findings.routes.into_iter().map(cause).collect())
}

/// One cause for each job that stands still, or whose last run failed on the stable release.
pub(super) fn jobs<T: ReadTables>(case: &Case<'_, T>) -> Result<Vec<Cause>, TablesError> {
    let deployment = case.deployment;
    let history = TaskHistory::load(case.tables, &deployment.pipeline, &deployment.environment)?;
    let mut found = Vec::new();
    if history.schedules.is_empty() {
        return Ok(found);
    }

    for run in history.open_runs(case.tables)? {
        if let Some(target) = awaited_target(case.tables, &run)? {
            found.push(Cause::JobStalled { name: run.name, run: run.id, target });
        }
    }
    for (name, schedule) in history.schedules {
        if let Some((run, release)) = schedule.failed
            && deployment.stable.as_ref() == Some(&release)
        {
            let worked_on = schedule.worked_on.filter(|worked_on| *worked_on != release);
            found.push(Cause::JobFails { name, run, release, worked_on });
        }
    }
    Ok(found)
}

/// The target without which a scheduled `run` can neither start nor end.
fn awaited_target<T: ReadTables>(
    tables: &T,
    run: &TaskRun,
) -> Result<Option<TargetName>, TablesError> {
    if !matches!(run.trigger, Trigger::Schedule(_)) {
        return Ok(None);
    }
    if run.exit == Some(TaskExit::TargetLost) {
        return Ok(run.target.clone().map(|(_, name)| name));
    }
    Ok(match waits_for(tables, run)? {
        Some(TaskWait::Data(target)) => Some(target),
        Some(TaskWait::Targets(sample)) => sample.names.into_iter().next(),
        _ => None,
    })
}

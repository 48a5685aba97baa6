//! Decides the leader's next step for an open run: assigning a target, or ending an attempt on
//! which the target has not reported.

use roaring::RoaringBitmap;
use swell_pipeline_file::Task;
use swell_records::{
    fleet::{Target, connected_of, cordoned_of, lost_of, members},
    gate::Gate,
    release::{Release, release_key},
    rollout::{Deployment, Rollout, TargetSample},
    tables::{ReadTables, TablesError, key},
    task::{TaskExit, TaskHistory, TaskRun, TaskState, Trigger},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, TargetName, TaskId},
    units::{Millis, Timestamp},
};

/// A run fails if it finds no target within this time, or if its target does not start it within
/// this time.
pub const STARTED_WITHIN: Millis = Millis::from_secs(600);
/// The command on a lost target has certainly ended this long after its timeout.
const ENDED_WITHIN: Millis = Millis::from_secs(60);

/// A change that an open run needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Gives the run to this target.
    Assign(u32),
    /// Ends the attempt without a report from its target.
    End(TaskExit),
}

/// The step that is due for `run` at `now`.
pub fn due_step<T: ReadTables>(
    tables: &T,
    run: &TaskRun,
    now: Timestamp,
) -> Result<Option<Step>, TablesError> {
    let own: RoaringBitmap = run.target_index().into_iter().collect();
    Ok(match run.state {
        // A queued run has not started anywhere, because an agent launches the command only after
        // the start is committed. So the run can move to another target as soon as its own
        // disconnects. A migration behind an earlier one does nothing at all, since two must never
        // overlap.
        TaskState::Queued if earlier_migration(tables, run)?.is_none() => {
            if connected_of(tables, &own)?.is_empty()
                && let Some(target) = choose_target(tables, run)?
            {
                Some(Step::Assign(target))
            } else if now.since(run.queued_at) > STARTED_WITHIN {
                let why = format!("no target was ready within {STARTED_WITHIN}");
                Some(Step::End(TaskExit::NotStarted(why)))
            } else {
                None
            }
        }

        // A started run cannot move. Its command keeps running without the servers, so a mere
        // disconnection changes nothing. Even the loss of the target only makes the outcome
        // unknown.
        TaskState::Running if is_removed(tables, run)? || !lost_of(tables, &own)?.is_empty() => {
            Some(Step::End(TaskExit::TargetLost))
        }

        // Ending this attempt may let another begin, so we wait until the command cannot be running
        // any more. The shim ends it at its timeout, with or without an agent. `is_given_up` has
        // the cases that need not wait so long. A target that has reconnected reports the outcome
        // itself.
        TaskState::Unknown
            if run.exit == Some(TaskExit::TargetLost) && connected_of(tables, &own)?.is_empty() =>
        {
            let is_over = run
                .started_at
                .is_some_and(|at| now > at.plus(run.settings.timeout).plus(ENDED_WITHIN))
                || is_given_up(tables, run)?;
            // If a person must decide anyway, keep the attempt open, because the target may still
            // report the real outcome.
            let needs_person = !run.settings.idempotent
                && run.rollout().is_some()
                && (run.is_migration() || !run.is_stopping);
            if is_over && !needs_person { Some(Step::End(TaskExit::Vanished)) } else { None }
        }
        _ => None,
    })
}

fn is_removed<T: ReadTables>(tables: &T, run: &TaskRun) -> Result<bool, TablesError> {
    let Some(index) = run.target_index() else { return Ok(true) };
    Ok(tables.get::<Target>(&key(index))?.is_none())
}

/// Whether a run on a lost target ends before its timeout, although its command may still run.
/// Removing a target says that its machine is gone. A scheduled task that is safe to repeat
/// continues elsewhere, as a worker does. Two migrations must never overlap.
fn is_given_up<T: ReadTables>(tables: &T, run: &TaskRun) -> Result<bool, TablesError> {
    match run.trigger {
        Trigger::Schedule(_) if run.settings.idempotent => Ok(true),
        _ if run.is_migration() => Ok(false),
        _ => is_removed(tables, run),
    }
}

/// The open migration of an earlier rollout that the migration `run` must wait for. Two migrations
/// of a deployment never run at once.
pub fn earlier_migration<T: ReadTables>(
    tables: &T,
    run: &TaskRun,
) -> Result<Option<TaskId>, TablesError> {
    if !run.is_migration() {
        return Ok(None);
    }
    let open =
        TaskHistory::load(tables, &run.release.pipeline, &run.environment)?.open_runs(tables)?;
    Ok(open
        .into_iter()
        .find(|other| other.is_migration() && other.id < run.id)
        .map(|other| other.id))
}

/// Why a queued run has no target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskWait {
    /// Another migration has to end first.
    EarlierMigration(TaskId),
    /// The target that has the data of the task's service cannot run it now.
    Data(TargetName),
    /// The targets that could run it are disconnected, cordoned or not upgraded.
    Targets(TargetSample),
    /// The task's service is placed nowhere.
    Unplaced,
}

/// Why `run` has no target. None if it has one, or is not queued.
pub fn waits_for<T: ReadTables>(
    tables: &T,
    run: &TaskRun,
) -> Result<Option<TaskWait>, TablesError> {
    if run.state != TaskState::Queued || run.target.is_some() {
        return Ok(None);
    }
    if let Some(earlier) = earlier_migration(tables, run)? {
        return Ok(Some(TaskWait::EarlierMigration(earlier)));
    }
    let Some(release) = tables.get::<Release>(&release_key(&run.release))? else { return Ok(None) };

    let targets = if let Trigger::Manual { target: Some(target), .. } = run.trigger {
        RoaringBitmap::from([target])
    } else if let Some(oldest) = oldest_data(tables, &release, run)? {
        let target: Option<Target> = tables.get(&key(oldest))?;
        return Ok(Some(target.map_or(TaskWait::Unplaced, |it| TaskWait::Data(it.info.name))));
    } else {
        targets_of_task(tables, &release, &run.environment, &run.settings)?
    };
    if targets.is_empty() {
        return Ok(Some(TaskWait::Unplaced));
    }
    Ok(Some(TaskWait::Targets(TargetSample::of(tables, &targets)?)))
}

/// The members of `environment` on which `task` may run: those that run its service. For a service
/// with data, these are the targets that hold the data.
pub(crate) fn targets_of_task<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
    task: &Task,
) -> Result<RoaringBitmap, TablesError> {
    let members = members(tables, environment)?;
    let service = release.file.service_of_task(task);
    let Some((name, settings)) = service.and_then(|name| release.file.service.get_key_value(name))
    else {
        return Ok(members);
    };

    let id = DeploymentId::new(&release.id.pipeline, environment);
    let placement = Deployment::load(tables, &id)?.placement;
    // A run may outlast its release, and then follows the service of the next one.
    Ok(match placement.entry(name, settings).or_else(|| placement.entries(name).next()) {
        Some(entry) => entry.placed.targets() & members,
        None => placement.running(name, settings, &members).targets(),
    })
}

/// The connected target with the lowest number that runs the task's service. A rollout's task
/// prefers the targets that get its release first.
fn choose_target<T: ReadTables>(tables: &T, run: &TaskRun) -> Result<Option<u32>, TablesError> {
    let Some(release) = tables.get::<Release>(&release_key(&run.release))? else { return Ok(None) };
    let placed = targets_of_task(tables, &release, &run.environment, &run.settings)?;
    let id = DeploymentId::new(&run.release.pipeline, &run.environment);
    let halted = Deployment::load(tables, &id)?.fence.held;
    let mut eligible = connected_of(tables, &placed)? - halted;
    if !matches!(run.trigger, Trigger::Manual { target: Some(_), .. })
        && let Some(oldest) = oldest_data(tables, &release, run)?
    {
        return Ok(eligible.contains(oldest).then_some(oldest));
    }

    let preferred = match run.trigger {
        Trigger::Manual { target: Some(target), .. } => {
            return Ok(eligible.contains(target).then_some(target));
        }
        Trigger::Rollout { rollout, gate } => match Rollout::load(tables, rollout)? {
            Some(rollout) if gate == Gate::Before => rollout.wave_targets(&eligible),
            rollout => rollout.map(|rollout| rollout.sets.healthy).unwrap_or_default(),
        },
        Trigger::Manual { .. } | Trigger::Schedule(_) => RoaringBitmap::new(),
    };
    // A cordon does not move a service, so it must not stop the service's tasks either.
    let cordoned = cordoned_of(tables, &placed)?;
    if cordoned != placed {
        eligible -= cordoned;
    }
    Ok((preferred & &eligible).min().or(eligible.min()))
}

/// The target of the first instance of a counted service with data. Its tasks always run there,
/// because each further instance has other data.
fn oldest_data<T: ReadTables>(
    tables: &T,
    release: &Release,
    run: &TaskRun,
) -> Result<Option<u32>, TablesError> {
    let Some(service) = release.file.service_of_task(&run.settings) else { return Ok(None) };
    let Some(settings) = release.file.service.get(service) else { return Ok(None) };
    let id = DeploymentId::new(&release.id.pipeline, &run.environment);
    let placement = Deployment::load(tables, &id)?.placement;

    let count = placement.scale(service, settings.instances).or(settings.instances);
    if settings.data.is_empty() || count.is_none() {
        return Ok(None);
    }
    Ok(placement.data.get(service).and_then(|data| data.order.first().copied()))
}

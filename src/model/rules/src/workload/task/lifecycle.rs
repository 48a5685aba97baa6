//! Updates tasks when a rollout begins or ends a step, when a pipeline is undeployed, and when a
//! pipeline or environment is renamed or removed.

use roaring::RoaringBitmap;
use swell_pipeline_file::Task;
use swell_records::{
    event::{DataKey, EventKind},
    gate::Gate,
    rejection::{Rejection, RuleError},
    release::Release,
    restore::Restore,
    rollout::RolloutHead,
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
    task::{Migration, Schedule, TaskExit, TaskHistory, TaskRun, TaskState, Trigger},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName, TaskId},
    subject::Subject,
};

use super::apply::{cancel, command_digest, create, end_attempt};
use crate::{context::Context, workload::flag};

/// The name and the settings of the task that decides `gate`.
pub(crate) fn task_of_gate(
    release: &Release,
    environment: &EnvironmentName,
    gate: Gate,
) -> Option<(String, Task)> {
    let deploy = release.file.deploy.get(environment)?;
    let name = match gate {
        Gate::Before => deploy.before.as_ref()?,
        Gate::After => deploy.after.as_ref()?,
        Gate::Command(place) => {
            let gate = deploy.gates.get(usize::from(place))?;
            let task = Task {
                service: gate.service.clone(),
                idempotent: true,
                ..Task::of(gate.command.clone())
            };
            return Some((format!("gate-{}", u32::from(place) + 1), task));
        }
        _ => return None,
    };
    Some((name.clone(), release.file.task.get(name)?.clone()))
}

/// Whether the `before` task of `release` still has to run in `environment`. The task runs once for
/// each build, so a second deploy, new settings or a rotated secret do not repeat it.
pub(crate) fn needs_migration<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
) -> Result<bool, TablesError> {
    let Some((_, task)) = task_of_gate(release, environment, Gate::Before) else {
        return Ok(false);
    };
    let done = TaskHistory::load(tables, &release.id.pipeline, environment)?.migrations;
    Ok(!done
        .iter()
        .filter(|done| !done.is_undone)
        .any(|done| (done.build, done.command) == (release.build, command_digest(&task))))
}

/// Records the `before` task of `release` as done, because a person says that it ran in a history
/// that the cluster has lost. It gets a number, but there is no record of its run.
pub(crate) fn skip_migration<T: Tables>(
    context: &mut Context<'_, T>,
    release: &Release,
    environment: &EnvironmentName,
) -> Result<(), RuleError> {
    let Some((name, task)) = task_of_gate(release, environment, Gate::Before) else {
        return Ok(());
    };
    context
        .event(Subject::Environment(environment.clone()), EventKind::EnvironmentMigrationSkipped)
        .data(DataKey::Pipeline, &release.id.pipeline)
        .data(DataKey::Release, &release.id)
        .data(DataKey::Task, &name);

    context.cluster.last_task += 1;
    let done = Migration {
        run: TaskId(context.cluster.last_task),
        name,
        release: release.id.clone(),
        build: release.build,
        command: command_digest(&task),
        ended_at: None,
        is_undone: false,
    };
    let mut history = TaskHistory::load(context.tables, &release.id.pipeline, environment)?;
    history.skipped_migrations.push(done.run);
    history.migrations.insert(0, done);
    Ok(context.tables.put(&history)?)
}

/// Undoes [`skip_migration`] for deploys that did not succeed.
pub(crate) fn forget_skipped_migrations<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
) -> Result<(), RuleError> {
    let mut history = TaskHistory::load(context.tables, &id.pipeline, &id.environment)?;
    let skipped = std::mem::take(&mut history.skipped_migrations);
    if skipped.is_empty() {
        return Ok(());
    }
    history.migrations.retain(|done| !skipped.contains(&done.run));
    Ok(context.tables.put(&history)?)
}

/// Notes that a restore may have lost the record of migrations.
pub(crate) fn doubt_migrations<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
) -> Result<(), RuleError> {
    let history = TaskHistory::load(context.tables, &id.pipeline, &id.environment)?;
    Ok(context.tables.put(&TaskHistory { may_lack_migrations: true, ..history })?)
}

/// Ends that doubt if the migration of `deployed` was run or skipped after the restore.
pub(crate) fn confirm_migrations<T: Tables>(
    context: &mut Context<'_, T>,
    deployed: &Release,
    environment: &EnvironmentName,
) -> Result<(), RuleError> {
    let Some(restore) = Restore::load(context.tables)? else { return Ok(()) };
    let mut history = TaskHistory::load(context.tables, &deployed.id.pipeline, environment)?;
    let is_answer =
        |done: &Migration| done.build == deployed.build && done.run.0 >= restore.first_task;
    if history.may_lack_migrations && history.migrations.iter().any(is_answer) {
        history.may_lack_migrations = false;
        history.skipped_migrations.clear();
        context.tables.put(&history)?;
    }
    Ok(())
}

/// Keeps a restored deployment from starting tasks: drops its schedules and its queued runs.
/// Runs that have started stay open, and their targets say how they ended. An accessory keeps its
/// schedules for [`super::release_of_jobs`].
pub(crate) fn suspend<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &DeploymentId,
) -> Result<(), RuleError> {
    let mut history =
        TaskHistory::load(context.tables, &deployment.pipeline, &deployment.environment)?;
    if !history.schedules.is_empty() {
        if !deployment.pipeline.is_accessory() {
            history.schedules.clear();
        }
        // The lost history has served the times since the backup.
        for schedule in history.schedules.values_mut() {
            schedule.served_until = schedule.served_until.max(context.at);
        }
        context.tables.put(&history)?;
    }

    for mut run in history.open_runs(context.tables)? {
        if run.state == TaskState::Queued {
            cancel(context, run)?;
        } else {
            // Otherwise a run that ended after the backup would be repeated.
            run.settings.idempotent = false;
            context.tables.put(&run)?;
        }
    }
    Ok(())
}

/// Stops the runs of a deployment that `targets` have started, or were told to start.
pub(crate) fn stop_runs_on<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &DeploymentId,
    targets: &RoaringBitmap,
) -> Result<(), RuleError> {
    let history = TaskHistory::load(context.tables, &deployment.pipeline, &deployment.environment)?;
    for run in history.open_runs(context.tables)? {
        let may_run = matches!(run.exit, None | Some(TaskExit::TargetLost));
        if may_run && run.target_index().is_some_and(|target| targets.contains(target)) {
            cancel(context, run)?;
        }
    }
    Ok(())
}

/// Stops the scheduled runs of a deployment.
pub(crate) fn stop_scheduled_runs<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &DeploymentId,
) -> Result<(), RuleError> {
    let history = TaskHistory::load(context.tables, &deployment.pipeline, &deployment.environment)?;
    for run in history.open_runs(context.tables)? {
        if matches!(run.trigger, Trigger::Schedule(_)) && run.exit.is_none() {
            cancel(context, run)?;
        }
    }
    Ok(())
}

/// Ends the run `id`, whose clone has ended for the reason `why`.
pub(crate) fn end_with_clone<T: Tables>(
    context: &mut Context<'_, T>,
    id: TaskId,
    why: String,
) -> Result<(), RuleError> {
    let run: Option<TaskRun> = context.tables.get(&key(id.0))?;
    match run {
        Some(run) if run.state == TaskState::Queued => {
            end_attempt(context, run, TaskExit::NotStarted(why)).map(drop)
        }
        Some(run) if run.state == TaskState::Running => cancel(context, run).map(drop),
        _ => Ok(()),
    }
}

/// Queues the tasks of the step that `rollout` begins.
pub(crate) fn begin_step<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
) -> Result<(), RuleError> {
    end_step(context, rollout)?;
    let gates: Vec<Gate> = rollout
        .pending
        .iter()
        .copied()
        .chain([rollout.gate])
        .filter(|gate| gate.is_task())
        .collect();

    for gate in gates {
        let release = context.release(&rollout.release)?;
        let environment = &rollout.environment;
        let Some((name, task)) = task_of_gate(&release, environment, gate) else { continue };
        // An aborted rollout of the same build may have left its migration running. This rollout
        // then adopts that run and waits for it to end.
        let mut same = None;
        for run in TaskHistory::load(context.tables, &rollout.pipeline, environment)?
            .open_runs(context.tables)?
        {
            let is_same =
                gate == Gate::Before && run.is_migration() && run.settings.words() == task.words();
            if is_same && context.release(&run.release)?.build == release.build {
                same.get_or_insert(run);
            }
        }

        let trigger = Trigger::Rollout { rollout: rollout.id, gate };
        let id = match same {
            Some(run) => {
                context.tables.put(&TaskRun { trigger, ..run.clone() }).map(|()| run.id)?
            }
            None if gate == Gate::Before
                && !needs_migration(context.tables, &release, environment)? =>
            {
                continue;
            }
            None => create(context, environment, &release, name, task, trigger)?,
        };
        rollout.tasks.push((gate, id));
    }
    Ok(())
}

/// Cancels the open tasks of the step that `rollout` leaves. A migration that has started is never
/// interrupted.
pub(crate) fn end_step<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
) -> Result<(), RuleError> {
    for (_, id) in std::mem::take(&mut rollout.tasks) {
        let run: Option<TaskRun> = context.tables.get(&key(id.0))?;
        if let Some(run) = run
            .filter(|run| run.is_open() && (!run.is_migration() || run.state == TaskState::Queued))
        {
            cancel(context, run)?;
        }
    }
    Ok(())
}

/// Adopts the schedules of `release`, which has become the stable release. An unchanged schedule
/// continues where it was.
pub(crate) fn adopt_schedules<T: Tables>(
    context: &mut Context<'_, T>,
    release: &Release,
    environment: &EnvironmentName,
) -> Result<(), RuleError> {
    let mut history = TaskHistory::load(context.tables, &release.id.pipeline, environment)?;
    let before = std::mem::take(&mut history.schedules);
    for (name, task) in release.file.own_tasks() {
        let Some(cron) = task.cron.clone() else { continue };
        let time_zone = task.time_zone.clone().unwrap_or_else(|| "UTC".to_owned());
        let same =
            before.get(name).filter(|kept| (&kept.cron, &kept.time_zone) == (&cron, &time_zone));
        let served_until = same.map_or(context.at, |same| same.served_until);
        let worked_on = before.get(name).and_then(|kept| kept.worked_on.clone());
        let failed = before.get(name).and_then(|kept| kept.failed.clone());
        let schedule = Schedule { cron, time_zone, served_until, worked_on, failed };
        history.schedules.insert(name.clone(), schedule);
    }

    if history.schedules != before {
        context.tables.put(&history)?;
    }
    Ok(())
}

/// Deletes the runs and schedules of a deployment that is being removed. The record of its
/// migrations stays, because its database stays too. Scheduled runs are stopped, because a
/// busy schedule may never leave a gap. Rejected while any other run is open.
pub(crate) fn forget<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    environment: &EnvironmentName,
) -> Result<(), RuleError> {
    let history = TaskHistory::load(context.tables, pipeline, environment)?;
    let open = history.open_runs(context.tables)?;
    if let Some(run) = open.iter().find(|run| !matches!(run.trigger, Trigger::Schedule(_))) {
        return Err(Rejection::Held {
            subject: Subject::Environment(environment.clone()),
            holder: Subject::Task(run.id),
        }
        .into());
    }

    // An agent stops the command of a run that no longer exists.
    for run in open {
        end_attempt(context, run, TaskExit::Stopped)?;
    }
    for (id, _) in &history.runs {
        context.tables.delete::<TaskRun>(&key(id.0))?;
    }

    if history.migrations.is_empty() && !history.may_lack_migrations {
        return Ok(context.tables.delete::<TaskHistory>(&history.key())?);
    }
    Ok(context.tables.put(&TaskHistory {
        runs: Vec::new(),
        open: Vec::new(),
        schedules: Default::default(),
        ..history
    })?)
}

/// Moves the flags and migrations of a renamed pipeline or environment, or drops those of a removed
/// one. `new_place` returns `None` for an unaffected deployment, and `Some(None)` for a removed
/// one.
pub(crate) fn relocate<T: Tables>(
    context: &mut Context<'_, T>,
    new_place: impl Fn(
        &EnvironmentName,
        &PipelineName,
    ) -> Option<Option<(EnvironmentName, PipelineName)>>,
) -> Result<(), RuleError> {
    for history in context.tables.scan::<TaskHistory>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let Some(place) = new_place(&history.environment, &history.pipeline) else { continue };
        context.tables.delete::<TaskHistory>(&history.key())?;
        if let Some((environment, pipeline)) = place {
            let mut moved = TaskHistory { environment, pipeline, ..history };
            for done in &mut moved.migrations {
                done.release.pipeline = moved.pipeline.clone();
            }
            context.tables.put(&moved)?;
        }
    }
    flag::apply::relocate(context, |flags| new_place(&flags.environment, &flags.pipeline))
}

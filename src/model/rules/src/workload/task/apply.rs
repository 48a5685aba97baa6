//! Applies the commands on tasks.

use swell_pipeline_file::Task;
use swell_records::{
    clone::OpenRequest,
    event::{DataKey, EventKind},
    fleet::Target,
    gate::Gate,
    rejection::{InvalidValue, Rejection, RuleError},
    release::Release,
    rollout::RolloutHead,
    tables::{Record, Tables, key},
    task::{
        Decision, Effect, Migration, OpenTask, TaskAction, TaskExit, TaskHistory, TaskRejection,
        TaskRun, TaskState, Trigger,
    },
};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    ids::{CloneId, DeploymentId, EnvironmentName, PipelineName, ServiceName, TaskId},
    subject::Subject,
    text::{TEXT_BYTES_MAX, cut},
    units::{Millis, Timestamp},
};
use swell_wire::task::messages::AssignedTask;

use super::{
    decide::{Step, due_step, targets_of_task},
    outcomes, release_of_jobs,
};
use crate::context::{Context, Draft, invalid};

/// The maximum number of starts of an idempotent task whose outcome keeps being unknown. After
/// that, a person decides.
const STARTS_MAX: u32 = 3;
/// The number of runs that state keeps for one task of a deployment. `KEPT_MAX` is the limit for
/// all of the deployment's tasks together.
const KEPT_OF_ONE_MAX: usize = 20;
const KEPT_MAX: usize = 200;
const MIGRATIONS_KEPT_MAX: usize = 50;
/// People cannot request another run while a deployment has this many open runs.
const OPEN_MAX: usize = 32;
/// The maximum length of a command that a person runs, in bytes.
const COMMAND_BYTES_MAX: usize = 16 << 10;
const MANUAL_TIMEOUT: Millis = Millis::from_secs(3600);
/// Scheduled times that were missed by more than this are combined into a single run.
const CAUGHT_UP_WITHIN: Millis = Millis::from_secs(300);
const DAY: Millis = Millis::from_secs(86_400);

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &TaskAction,
) -> Result<Subject, RuleError> {
    let id = match action {
        TaskAction::Request {
            environment,
            pipeline,
            task,
            command,
            service,
            timeout,
            target,
            input,
        } => {
            context.environment(environment)?;

            let id = DeploymentId::new(pipeline, environment);
            let pipeline = &runner_of(context, &id, service.as_ref(), task.as_ref())?;
            let release = stable_release(context, environment, pipeline)?;
            let (name, mut settings) = requested_task(&release, task.as_ref(), command)?;
            settings.service = service.clone().or(settings.service);
            settings.timeout = timeout.unwrap_or(settings.timeout);
            check_settings(&release, &settings)?;

            let target = target.as_ref().map(|name| context.target(name)).transpose()?;
            if let Some(target) = &target
                && !targets_of_task(context.tables, &release, environment, &settings)?
                    .contains(target.index)
            {
                return Err(invalid(
                    "target",
                    format!(
                        "{} does not run the task's service in {environment}",
                        target.info.name
                    ),
                ));
            }

            if TaskHistory::load(context.tables, pipeline, environment)?.open.len() >= OPEN_MAX {
                return Err(TaskRejection::TooManyOpen(OPEN_MAX as u32).into());
            }
            let target = target.map(|target| target.index);
            let trigger = Trigger::Manual { input: *input, target, clone: None };
            create(context, environment, &release, name, settings, trigger)?
        }
        TaskAction::RunScheduled { environment, pipeline, task, after, due } => {
            return run_scheduled(context, environment, pipeline, task, *after, due);
        }
        TaskAction::Advance { id } => {
            let run = load(context, *id)?;
            advance(context, run)?
        }
        TaskAction::Start { id, attempt, claim } => start(context, *id, *attempt, *claim)?,
        TaskAction::End { id, attempt, exit, last_output, output } => {
            let mut run = of_agent(context, *id, *attempt)?;
            let exit = match exit {
                TaskExit::NotStarted(why) => TaskExit::NotStarted(cut(why, TEXT_BYTES_MAX)),
                TaskExit::TargetLost | TaskExit::Decided { .. } => {
                    return Err(invalid("exit", "only the servers can record this kind of exit"));
                }
                _ if run.state == TaskState::Queued => {
                    return Err(TaskRejection::NotOpen(*id, *attempt).into());
                }
                // No stop was requested, so a process on the target signaled the shim or the
                // machine was shut down.
                TaskExit::Stopped if !run.is_stopping => TaskExit::Signal(15),
                exit => exit.clone(),
            };
            run.last_output = cut(last_output, TEXT_BYTES_MAX);
            run.output = *output;
            end_attempt(context, run, exit)?
        }
        TaskAction::Cancel { id, why } => {
            let run = load(context, *id)?;
            if !matches!(run.state, TaskState::Queued | TaskState::Running) {
                return Err(TaskRejection::NotCancelable(*id, run.state).into());
            }
            event(context, &run, EventKind::TaskCancelRequested).why_given(why.as_ref());
            cancel(context, run)?
        }
        TaskAction::Resolve { id, decision, why } => resolve(context, *id, *decision, why)?,
    };
    Ok(Subject::Task(id))
}

/// Queues a person's command on the clone `clone`, which has the data of `service` on `target`.
pub(crate) fn request_in_clone<T: Tables>(
    context: &mut Context<'_, T>,
    request: &OpenRequest,
    service: &ServiceName,
    clone: CloneId,
    target: u32,
) -> Result<TaskId, RuleError> {
    let DeploymentId { pipeline, environment } = &request.volume.deployment;
    let release = stable_release(context, environment, pipeline)?;
    let (name, mut settings) = requested_task(&release, None, &request.command)?;
    settings.service = Some(service.clone());
    settings.timeout = request.timeout.unwrap_or(settings.timeout);
    check_settings(&release, &settings)?;
    let trigger =
        Trigger::Manual { input: request.input, target: Some(target), clone: Some(clone) };
    create(context, environment, &release, name, settings, trigger)
}

fn load<T: Tables>(context: &Context<'_, T>, id: TaskId) -> Result<TaskRun, RuleError> {
    context.tables.get(&key(id.0))?.ok_or_else(|| Rejection::NotFound(Subject::Task(id)).into())
}

/// Reads a run, and checks that `attempt` is open and belongs to the agent that proposes the
/// command.
fn of_agent<T: Tables>(
    context: &Context<'_, T>,
    id: TaskId,
    attempt: u32,
) -> Result<TaskRun, RuleError> {
    let run = load(context, id)?;
    let assigned = AssignedTask::of(&run).filter(|(_, assigned)| assigned.attempt == attempt);
    let target: Option<Target> =
        assigned.map(|(index, _)| context.tables.get(&key(index))).transpose()?.flatten();
    let is_own = target.is_some_and(|target| target.info.name.as_str() == context.principal.name);
    if is_own { Ok(run) } else { Err(TaskRejection::NotOpen(id, attempt).into()) }
}

/// The accessory of `id` that has the requested service or task, or else the pipeline itself.
fn runner_of<T: Tables>(
    context: &Context<'_, T>,
    id: &DeploymentId,
    service: Option<&ServiceName>,
    task: Option<&String>,
) -> Result<PipelineName, RuleError> {
    let file = stable_release(context, &id.environment, &id.pipeline)?.file;
    let of_task = task.and_then(|name| file.accessory_of_task(file.task.get(name)?));
    let name = of_task.or(service).filter(|name| file.accessory.contains_key(*name));
    let accessory = name.and_then(|name| id.pipeline.with_accessory(name).ok());
    Ok(accessory.unwrap_or_else(|| id.pipeline.clone()))
}

fn stable_release<T: Tables>(
    context: &Context<'_, T>,
    environment: &EnvironmentName,
    pipeline: &PipelineName,
) -> Result<Release, RuleError> {
    let not_deployed =
        || Rejection::NotDeployed { environment: environment.clone(), pipeline: pipeline.clone() };
    context.release(&context.deployment(environment, pipeline)?.stable.ok_or_else(not_deployed)?)
}

fn requested_task(
    release: &Release,
    task: Option<&String>,
    command: &[String],
) -> Result<(String, Task), RuleError> {
    match (task, command.first()) {
        (Some(name), None) => match release.file.task.get(name) {
            Some(task) => Ok((name.clone(), task.clone())),
            None => Err(undefined(release, "task", name, release.file.task.keys())),
        },
        (None, Some(program)) if !program.is_empty() => {
            if command.iter().map(|word| word.len() + 1).sum::<usize>() > COMMAND_BYTES_MAX
                || command.concat().contains('\0')
            {
                return Err(invalid(
                    "command",
                    format!("it can have up to {COMMAND_BYTES_MAX} bytes, and no zero byte"),
                ));
            }
            Ok(("run".to_owned(), Task { timeout: MANUAL_TIMEOUT, ..Task::literal(command) }))
        }
        _ => Err(invalid("command", "give either a command or the name of a task")),
    }
}

fn check_settings(release: &Release, settings: &Task) -> Result<(), RuleError> {
    if let Some(name) =
        settings.service.as_ref().filter(|name| !release.file.service.contains_key(*name))
    {
        return Err(undefined(release, "service", name.as_str(), release.file.service.keys()));
    }
    if !(Millis::from_secs(1)..=DAY).contains(&settings.timeout) {
        return Err(invalid("timeout", "it must be between 1s and 1d"));
    }
    Ok(())
}

fn undefined(
    release: &Release,
    kind: &str,
    name: &str,
    known: impl Iterator<Item = impl ToString>,
) -> RuleError {
    let known = known.map(|name| name.to_string()).collect();
    TaskRejection::Undefined {
        release: release.id.clone(),
        kind: kind.to_owned(),
        name: cut(name, 100),
        known,
    }
    .into()
}

fn run_scheduled<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    pipeline: &PipelineName,
    name: &String,
    after: Timestamp,
    due: &Result<Timestamp, String>,
) -> Result<Subject, RuleError> {
    let mut history = TaskHistory::load(context.tables, pipeline, environment)?;
    let is_busy = history.open_runs(context.tables)?.iter().any(|run| run.name == *name);
    let Some(schedule) = history
        .schedules
        .get_mut(name)
        .filter(|schedule| schedule.served_until == after && !is_busy)
    else {
        return Ok(Subject::Environment(environment.clone()));
    };

    let deployment = context.deployment(environment, pipeline)?;
    let Some(release) = release_of_jobs(context.tables, &deployment)? else {
        return Ok(Subject::Environment(environment.clone()));
    };

    schedule.served_until = match due {
        Ok(due) if *due <= after => {
            return Err(invalid("due", "the task has already run for this scheduled time"));
        }
        Ok(due) if context.at.since(*due) <= CAUGHT_UP_WITHIN => *due,
        Ok(_) => context.at,
        // An invalid schedule is reported once a day.
        Err(_) => context.at.plus(DAY),
    };
    context.tables.put(&history)?;

    let release = context.release(&release)?;
    let (task, settings) = requested_task(&release, Some(name), &[])?;
    let id = create(
        context,
        environment,
        &release,
        task,
        settings,
        Trigger::Schedule(due.clone().unwrap_or(context.at)),
    )?;

    if let Err(why) = due {
        let run = load(context, id)?;
        end_attempt(context, run, TaskExit::NotStarted(cut(why, TEXT_BYTES_MAX)))?;
    }
    Ok(Subject::Task(id))
}

/// Queues a run, and gives it a target if one is ready.
pub(super) fn create<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    release: &Release,
    name: String,
    settings: Task,
    trigger: Trigger,
) -> Result<TaskId, RuleError> {
    context.cluster.last_task += 1;
    let run = TaskRun {
        id: TaskId(context.cluster.last_task),
        environment: environment.clone(),
        release: release.id.clone(),
        name,
        settings,
        trigger,
        state: TaskState::Queued,
        attempt: 0,
        starts: 0,
        target: None,
        claim: None,
        is_stopping: false,
        exit: None,
        effect: Effect::Unknown,
        last_output: String::new(),
        output: None,
        by: context.principal.clone(),
        created_at: context.at,
        queued_at: context.at,
        started_at: None,
        ended_at: None,
    };

    let mut history = TaskHistory::load(context.tables, &release.id.pipeline, environment)?;
    history.runs.insert(0, (run.id, run.name.clone()));
    history.open.push(run.id);
    forget_oldest(context, &mut history, &run.name)?;
    context.tables.put(&history)?;
    context.tables.put(&OpenTask { id: run.id })?;
    context.tables.put(&run)?;
    context.created.push(Subject::Task(run.id));
    event(context, &run, EventKind::TaskQueued)
        .data(DataKey::Command, run.settings.words().join(" "));
    advance(context, run)
}

/// Whether `history` is at a limit, so that older runs of the task `name` may have been deleted.
pub fn may_have_forgotten(history: &TaskHistory, name: &str) -> bool {
    let count = history.runs.iter().filter(|(_, of)| of == name).count();
    count >= KEPT_OF_ONE_MAX || history.runs.len() >= KEPT_MAX
}

/// Deletes the oldest ended run if the history exceeds its limits. Skips runs that a rollout still
/// needs, and the newest migration, whose effect decides whether going back is safe.
fn forget_oldest<T: Tables>(
    context: &mut Context<'_, T>,
    history: &mut TaskHistory,
    name: &str,
) -> Result<(), RuleError> {
    let has_many = history.runs.iter().filter(|(_, of)| of == name).count() > KEPT_OF_ONE_MAX;
    if !has_many && history.runs.len() <= KEPT_MAX {
        return Ok(());
    }

    for (place, (id, _)) in
        history.runs.iter().enumerate().skip(1).rev().filter(|(_, (_, of))| !has_many || of == name)
    {
        let run = load(context, *id)?;
        let is_newest_migration = history.migrations.first().is_some_and(|done| done.run == run.id);
        if !run.is_open() && !is_newest_migration && step_of(context, &run)?.is_none() {
            history.runs.remove(place);
            return Ok(context.tables.delete::<TaskRun>(&run.key())?);
        }
    }
    Ok(())
}

/// The open rollout whose current step includes `run`.
fn step_of<T: Tables>(
    context: &Context<'_, T>,
    run: &TaskRun,
) -> Result<Option<RolloutHead>, RuleError> {
    let head: Option<RolloutHead> =
        run.rollout().map(|id| context.tables.get(&key(id.0))).transpose()?.flatten();
    Ok(head.filter(|head| head.tasks.iter().any(|(_, id)| *id == run.id)))
}

fn advance<T: Tables>(context: &mut Context<'_, T>, mut run: TaskRun) -> Result<TaskId, RuleError> {
    match due_step(context.tables, &run, context.steady)? {
        Some(Step::Assign(index)) => {
            run.target =
                context.tables.get::<Target>(&key(index))?.map(|target| (index, target.info.name));
            run.attempt += 1;
            run.queued_at = context.at;
            save(context, run)
        }
        Some(Step::End(exit)) => end_attempt(context, run, exit),
        None => Ok(run.id),
    }
}

fn start<T: Tables>(
    context: &mut Context<'_, T>,
    id: TaskId,
    attempt: u32,
    claim: u64,
) -> Result<TaskId, RuleError> {
    let mut run = of_agent(context, id, attempt)?;
    // The agent is repeating its request because the first answer was lost.
    if run.state == TaskState::Running && run.claim == Some(claim) && !run.is_stopping {
        return Ok(id);
    }
    if run.state != TaskState::Queued && is_enforced(Check::TaskStartsOnce) {
        return Err(TaskRejection::NotOpen(id, attempt).into());
    }
    run.state = TaskState::Running;
    run.claim = Some(claim);
    run.started_at = Some(context.at);
    run.starts += 1;
    event(context, &run, EventKind::TaskStarted);
    note_for_watch(context, &run)?;
    save(context, run)
}

/// Records a run that may leave data which the old release cannot use: an `after` task, or a
/// person's command after the switch.
fn note_for_watch<T: Tables>(context: &mut Context<'_, T>, run: &TaskRun) -> Result<(), RuleError> {
    let mut deployment = context.deployment(&run.environment, &run.release.pipeline)?;
    let Some(watch) = &mut deployment.watch else { return Ok(()) };
    let may_change_schema = match run.trigger {
        Trigger::Rollout { gate, .. } => gate == Gate::After,
        Trigger::Manual { .. } => watch.switched_at.is_some(),
        Trigger::Schedule(_) => false,
    };
    if may_change_schema && watch.task.is_none() {
        watch.task = Some(run.id);
        context.put_deployment(&mut deployment)?;
    }
    Ok(())
}

/// Cancels a queued run at once, and asks the target to stop one that may be running.
pub(super) fn cancel<T: Tables>(
    context: &mut Context<'_, T>,
    mut run: TaskRun,
) -> Result<TaskId, RuleError> {
    run.is_stopping = true;
    match run.exit.clone() {
        _ if run.state == TaskState::Queued => end_attempt(context, run, TaskExit::Stopped),
        None | Some(TaskExit::TargetLost) => save(context, run),
        Some(_) => close(context, run, TaskState::Unknown),
    }
}

pub(super) fn end_attempt<T: Tables>(
    context: &mut Context<'_, T>,
    mut run: TaskRun,
    exit: TaskExit,
) -> Result<TaskId, RuleError> {
    let state = state_after(&run, &exit);
    let is_gone = exit != TaskExit::TargetLost;
    let was_unknown = run.state == TaskState::Unknown;
    let may_repeat = run.settings.idempotent || !is_enforced(Check::TaskIdempotent);
    let is_wanted =
        !run.is_stopping && (run.rollout().is_none() || step_of(context, &run)?.is_some());
    if state == TaskState::Unknown && is_gone && may_repeat && is_wanted && run.starts < STARTS_MAX
    {
        event(context, &run, EventKind::TaskRequeued).why(exit.to_string());
        return requeue(context, run);
    }
    if state != TaskState::Unknown || !was_unknown {
        event(context, &run, EventKind::of_task_state(state)).why(exit.to_string());
    }

    run.exit = Some(exit);
    // A migration with an unknown outcome blocks later migrations, even after its rollout was
    // aborted.
    let needs_person = run.is_migration() || run.rollout().is_some() && is_wanted;
    if state == TaskState::Unknown && (needs_person || !is_gone) {
        run.state = state;
        return save(context, run);
    }
    close(context, run, state)
}

/// The state of `run` after its attempt has ended with `exit`.
///
/// A migration that was stopped may be half done, and a database may even complete a statement
/// whose client is gone. The next deploy would repeat a canceled run, so its outcome counts as
/// unknown, unless it is safe to repeat (invariant 13).
fn state_after(run: &TaskRun, exit: &TaskExit) -> TaskState {
    let was_interrupted = *exit == TaskExit::Stopped && run.state != TaskState::Queued;
    if was_interrupted && run.is_migration() && !run.settings.idempotent {
        TaskState::Unknown
    } else {
        exit.state()
    }
}

fn requeue<T: Tables>(context: &mut Context<'_, T>, run: TaskRun) -> Result<TaskId, RuleError> {
    let state = TaskState::Queued;
    let queued_at = context.at;
    let run = TaskRun {
        state,
        queued_at,
        target: None,
        claim: None,
        exit: None,
        started_at: None,
        is_stopping: false,
        ..run
    };
    save(context, run.clone())?;
    advance(context, run)
}

fn resolve<T: Tables>(
    context: &mut Context<'_, T>,
    id: TaskId,
    decision: Decision,
    why: &str,
) -> Result<TaskId, RuleError> {
    let mut run = load(context, id)?;
    if run.state != TaskState::Unknown || !run.is_open() {
        return Err(TaskRejection::NothingToResolve(id, run.state).into());
    }
    if why.trim().is_empty() {
        return Err(invalid("why", "give a reason for the audit log, such as what you checked"));
    }

    let state = match decision {
        Decision::Succeeded => TaskState::Succeeded,
        Decision::Failed => TaskState::Failed,
        Decision::Retry if run.rollout().is_some() && step_of(context, &run)?.is_none() => {
            return Err(InvalidValue::RetryTooLate(id).into());
        }
        Decision::Retry => TaskState::Queued,
    };

    event(context, &run, EventKind::TaskResolved).moved(run.state.name(), state.name()).why(why);
    if state == TaskState::Queued {
        return requeue(context, run);
    }

    run.exit =
        Some(TaskExit::Decided { by: context.principal.clone(), why: cut(why, TEXT_BYTES_MAX) });
    close(context, run, state)
}

/// Ends a run in `state`, and remembers a migration that has succeeded.
fn close<T: Tables>(
    context: &mut Context<'_, T>,
    mut run: TaskRun,
    state: TaskState,
) -> Result<TaskId, RuleError> {
    run.state = state;
    run.ended_at = Some(context.at);
    let mut history = TaskHistory::load(context.tables, &run.release.pipeline, &run.environment)?;
    history.open.retain(|id| *id != run.id);
    outcomes::note(context, &mut history, &run);
    if run.is_migration() && state == TaskState::Succeeded {
        let build = context.release(&run.release)?.build;
        let command = command_digest(&run.settings);
        history.migrations.insert(
            0,
            Migration {
                run: run.id,
                name: run.name.clone(),
                release: run.release.clone(),
                build,
                command,
                ended_at: Some(context.at),
                is_undone: false,
            },
        );
        history.migrations.truncate(MIGRATIONS_KEPT_MAX);
    }

    context.tables.put(&history)?;
    context.tables.delete::<OpenTask>(&key(run.id.0))?;
    save(context, run)
}

pub(super) fn command_digest(task: &Task) -> Digest {
    Digest::of(task.words().join("\0").as_bytes())
}

/// Writes `run`, and wakes the rollout that waits for it.
fn save<T: Tables>(context: &mut Context<'_, T>, run: TaskRun) -> Result<TaskId, RuleError> {
    if let Some(head) = step_of(context, &run)? {
        context.tables.put(&RolloutHead { revision: context.index, ..head })?;
    }
    context.tables.put(&run)?;
    Ok(run.id)
}

fn event<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    run: &TaskRun,
    kind: EventKind,
) -> &'c mut Draft {
    let event = context.event(Subject::Task(run.id), kind).data(DataKey::Task, &run.name);
    event
        .data(DataKey::Pipeline, &run.release.pipeline)
        .data(DataKey::Environment, &run.environment);
    if let Some((_, target)) = &run.target {
        event.data(DataKey::Target, target);
    }
    if let Some(rollout) = run.rollout() {
        event.data(DataKey::Rollout, rollout);
    }
    event.data(DataKey::Release, &run.release)
}

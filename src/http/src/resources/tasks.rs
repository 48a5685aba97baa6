//! `/v1/tasks`: runs of tasks, with their output and input.

use axum::{Json, extract::State};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::StatusCode;

use super::rollbacks::chosen_deployment;
use crate::{
    app::{Answer, App, existing},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page,
};
use swell_api::{
    request::Why,
    rollout::task::{
        CreateTask, OutputQuery, ResolveTask, ScheduleView, TaskFilter, TaskInput, TaskInputView,
        TaskOutputView, TaskView, TasksView, TerminalSize,
    },
};
use swell_artifacts::store::read_small;
use swell_records::{
    command::Action,
    pipeline::Pipeline,
    tables::{ReadTables as _, SCAN_RECORDS_MAX, Scan, key},
    task::{Input, TaskAction, TaskExit, TaskHistory, TaskRun, TaskState, Trigger},
};
use swell_rules::authorization::access::Rights;
use swell_values::{
    ids::{DeploymentId, PipelineName, TaskId},
    principal::Principal,
    subject::Subject,
};
use swell_views::task::task_view;
use swell_wire::task::messages::{
    AssignedTask, INPUT_BYTES_MAX, OUTPUT_BYTES_MAX, OUTPUT_PAGE_BYTES, OutputPart, TaskExchange,
};

/// Lists the newest runs of a pipeline's tasks, and its schedules. The cluster keeps 20 runs of
/// each task in each environment.
#[utoipa::path(
    get, path = "/v1/pipelines/{name}/tasks", operation_id = "listTasks", tag = "tasks",
    params(("name" = String, Path), TaskFilter),
    responses((status = OK, body = TasksView)),
)]
pub async fn list(
    State(app): State<App>,
    At(name): At<PipelineName>,
    Params(query): Params<TaskFilter>,
) -> Result<Json<TasksView>, Problem> {
    let limit = page::limit(query.limit)?;
    let now = app.node.now();
    app.read(move |view| {
        let _: Pipeline =
            existing(view, &key(name.owner().as_str()), || Subject::Pipeline(name.clone()))?;
        let mut histories: Vec<TaskHistory> =
            view.scan(&Scan::prefix(key(name.as_str())), SCAN_RECORDS_MAX)?;
        histories.retain(|history| {
            query.environment.as_ref().is_none_or(|environment| history.environment == *environment)
        });
        let mut ids: Vec<TaskId> =
            histories.iter().flat_map(|history| &history.runs).map(|(id, _)| *id).collect();
        ids.sort_unstable();
        let mut items = Vec::new();
        for id in ids.into_iter().rev().take(limit) {
            if let Some(run) = view.get::<TaskRun>(&key(id.0))? {
                items.push(task_view(view, run)?);
            }
        }
        Ok(Json(TasksView {
            items,
            schedules: histories
                .iter()
                .flat_map(|history| ScheduleView::all(history, now))
                .collect(),
        }))
    })
    .await
}

/// Shows one run of a task.
#[utoipa::path(
    get, path = "/v1/tasks/{id}", operation_id = "getTask", tag = "tasks",
    params(("id" = String, Path)),
    responses((status = OK, body = TaskView)),
)]
pub async fn get(State(app): State<App>, At(id): At<TaskId>) -> Result<Answer<TaskView>, Problem> {
    shown(&app, id)
}

fn shown(app: &App, id: TaskId) -> Result<Answer<TaskView>, Problem> {
    app.read_here(|view| {
        let run: TaskRun = existing(view, &key(id.0), || Subject::Task(id))?;
        Ok(Answer::read(view, task_view(view, run)?, None))
    })
}

/// Runs a command or a task on one target. In a protected environment, only operators and admins
/// may do this.
#[utoipa::path(
    post, path = "/v1/tasks", operation_id = "createTask", tag = "tasks",
    request_body = CreateTask,
    responses((status = CREATED, body = TaskView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<CreateTask>,
) -> Result<Answer<TaskView>, Problem> {
    let CreateTask {
        pipeline,
        environment,
        command,
        task,
        service,
        target,
        timeout,
        input,
        terminal,
    } = wanted;

    let (environment, pipeline) = app
        .read_latest(move |view| {
            Ok((chosen_deployment(view, &pipeline, environment)?.environment, pipeline))
        })
        .await?;

    let action = TaskAction::Request {
        environment,
        pipeline,
        task,
        command,
        service,
        timeout,
        target,
        input: input_of(input, terminal),
    };
    start(&app, caller, guards, action.into()).await
}

/// The input that a request asks for.
pub(super) fn input_of(has_input: bool, terminal: Option<TerminalSize>) -> Option<Input> {
    let terminal = terminal.map(|TerminalSize { rows, columns }| Input::Terminal { rows, columns });
    terminal.or(has_input.then_some(Input::Pipe))
}

/// Proposes an action that queues a run, and returns that run.
pub(super) async fn start(
    app: &App,
    caller: Caller,
    guards: Guards,
    action: Action,
) -> Result<Answer<TaskView>, Problem> {
    let outcome = app.propose(caller, guards, action).await?;
    let Subject::Task(id) = outcome.subject else {
        return Err(Problem::internal("the command did not return a task"));
    };
    Ok(shown(app, id)?.after(&outcome).created(format!("/v1/tasks/{id}")))
}

/// Cancels a queued run, or stops a running one.
#[utoipa::path(
    post, path = "/v1/tasks/{id}/cancel", operation_id = "cancelTask", tag = "tasks",
    params(("id" = String, Path)),
    request_body = Why,
    responses((status = OK, body = TaskView)),
)]
pub async fn cancel(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<TaskId>,
    Body(Why { why }): Body<Why>,
) -> Result<Answer<TaskView>, Problem> {
    let outcome = app.propose(caller, guards, TaskAction::Cancel { id, why }).await?;
    Ok(shown(&app, id)?.after(&outcome))
}

/// Resolves a run whose outcome is unknown: records how it ended, or lets it run again.
#[utoipa::path(
    post, path = "/v1/tasks/{id}/resolve", operation_id = "resolveTask", tag = "tasks",
    params(("id" = String, Path)),
    request_body = ResolveTask,
    responses((status = OK, body = TaskView)),
)]
pub async fn resolve(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<TaskId>,
    Body(ResolveTask { decision, why }): Body<ResolveTask>,
) -> Result<Answer<TaskView>, Problem> {
    let outcome = app.propose(caller, guards, TaskAction::Resolve { id, decision, why }).await?;
    Ok(shown(&app, id)?.after(&outcome))
}

/// Reads a run's output, with secrets masked. The last 512 KiB are kept. While the command runs,
/// the request waits up to two seconds for more output.
#[utoipa::path(
    get, path = "/v1/tasks/{id}/output", operation_id = "getTaskOutput", tag = "tasks",
    params(("id" = String, Path), OutputQuery),
    responses((status = OK, body = TaskOutputView)),
)]
pub async fn output(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Caller(by): Caller,
    At(id): At<TaskId>,
    Params(OutputQuery { offset }): Params<OutputQuery>,
) -> Result<Json<TaskOutputView>, Problem> {
    let run = load(&app, id)?;
    if !may_read_output(&run, &rights, &by) {
        return Err(not_own(&run, "and admins may read its output"));
    }

    let (part, ended) = match run.output {
        Some(stored) if run.exit.is_some() => {
            let bytes = read_small(&*app.content, stored.digest, OUTPUT_BYTES_MAX as u64).await?;
            let whole = OutputPart { offset: stored.skipped, bytes: bytes.to_vec() };
            let page = whole.page(offset);
            let is_last = page.end() == whole.end();
            (page, is_last)
        }
        _ => {
            let live =
                exchange(&app, &run, TaskExchange::Read { id, attempt: run.attempt, offset }).await;
            (live.unwrap_or(OutputPart { offset, bytes: Vec::new() }), run.exit.is_some())
        }
    };

    Ok(Json(TaskOutputView {
        data: STANDARD.encode(&part.bytes),
        skipped: part.offset.saturating_sub(offset),
        next: part.end(),
        ended,
        cut_off: ended && run.output.is_none() && !run.last_output.is_empty(),
    }))
}

/// Whether `by`, who may read the output of the run's deployment, may also read that of `run`.
pub(super) fn may_read_output(run: &TaskRun, rights: &Rights, by: &Principal) -> bool {
    !matches!(run.trigger, Trigger::Manual { .. })
        || rights.is_administrator()
        || by.name == run.by.name
}

/// All output of `run` that is kept so far. `None` if it is out of reach.
pub(super) async fn whole_output(app: &App, run: &TaskRun) -> Option<OutputPart> {
    if let Some(stored) = run.output
        && run.exit.is_some()
    {
        let bytes = read_small(&*app.content, stored.digest, OUTPUT_BYTES_MAX as u64).await.ok()?;
        return Some(OutputPart { offset: stored.skipped, bytes: bytes.to_vec() });
    }
    if run.exit.as_ref().is_some_and(|exit| *exit != TaskExit::TargetLost) {
        // The command printed nothing, or the content store refused its output.
        return run.last_output.is_empty().then(OutputPart::default);
    }

    let mut whole = OutputPart::default();
    for _ in 0..=OUTPUT_BYTES_MAX / OUTPUT_PAGE_BYTES {
        let read = TaskExchange::Read { id: run.id, attempt: run.attempt, offset: whole.end() };
        let part = exchange(app, run, read).await?;
        if part.offset != whole.end() {
            whole = OutputPart { offset: part.offset, bytes: Vec::new() };
        }
        whole.append(&part.bytes);
        if part.bytes.len() < OUTPUT_PAGE_BYTES {
            break;
        }
    }
    Some(whole)
}

/// Passes input to a command that the caller started.
#[utoipa::path(
    post, path = "/v1/tasks/{id}/input", operation_id = "sendTaskInput", tag = "tasks",
    params(("id" = String, Path)),
    request_body = TaskInput,
    responses((status = OK, body = TaskInputView)),
)]
pub async fn input(
    State(app): State<App>,
    Caller(by): Caller,
    At(id): At<TaskId>,
    Body(input): Body<TaskInput>,
) -> Result<Json<TaskInputView>, Problem> {
    let run = load(&app, id)?;
    if (by.role, &by.name) != (run.by.role, &run.by.name) {
        return Err(not_own(&run, "may send it input"));
    }

    let bytes = STANDARD.decode(&input.data).ok().filter(|bytes| bytes.len() <= INPUT_BYTES_MAX);
    let bytes = bytes.ok_or_else(|| {
        Problem::invalid(
            "`data` is not valid base64, or exceeds 16 KiB",
            "send it in smaller parts",
        )
    })?;
    let write = TaskExchange::Write {
        id,
        attempt: run.attempt,
        offset: input.offset,
        bytes,
        is_last: input.last,
    };

    let taken = exchange(&app, &run, write).await.ok_or_else(|| {
        Problem::new(
            StatusCode::CONFLICT,
            "no_input",
            format!("{id} is not accepting input now"),
            "send it while the command is running",
        )
    })?;
    Ok(Json(TaskInputView { next: taken.offset }))
}

fn load(app: &App, id: TaskId) -> Result<TaskRun, Problem> {
    app.read_here(|view| existing(view, &key(id.0), || Subject::Task(id)))
}

fn not_own(run: &TaskRun, what: &str) -> Problem {
    let detail = format!("only {}, who started {}, {what}", run.by.name, run.id);
    Problem::new(StatusCode::FORBIDDEN, "forbidden", detail, "`swell task show` says how it ended")
}

/// Sends `exchange` to the agent that runs the command. Returns `None` if the command is not
/// running, or the agent does not respond.
async fn exchange(app: &App, run: &TaskRun, exchange: TaskExchange) -> Option<OutputPart> {
    if run.state == TaskState::Queued {
        return None;
    }
    let (target, _) = AssignedTask::of(run)?;
    let deployment = DeploymentId::new(&run.release.pipeline, &run.environment);
    app.log_relay.task(target, deployment, exchange).await
}

//! `/v1/pipelines/{name}/logs`: the output of services and tasks as NDJSON. Agents send the pages
//! of that output to `/v1/agents/logs/{ticket}`.

use std::{collections::BTreeSet, io};

use axum::{
    RequestExt as _,
    extract::{DefaultBodyLimit, Request, State},
    response::Response,
};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use hyper::StatusCode;
use roaring::RoaringBitmap;

use super::{
    logs::{checked_tail, ndjson},
    rollbacks::chosen_deployment,
    task_logs::TaskLog,
};
use crate::{
    app::{App, existing},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Params},
    problem::Problem,
    streams::{
        log_merge::{GROUP_MAX, MergedLog},
        log_source::Wanted,
    },
};
use swell_api::build::log::{ServiceLogEntry, ServiceLogQuery};
use swell_raft::View;
use swell_records::{
    fleet::{Environment, Target, TargetAttributes, TargetByName, connected, is_member, members},
    health::TargetHealth,
    release::{Release, release_key},
    rollout::{Deployment, accessories_of},
    tables::{ReadTables, Scan, key},
    task::TaskHistory,
};
use swell_rules::{
    authorization::access::{Permission, Resource},
    monitoring::health::DeploymentHealth,
};
use swell_values::{
    ids::{EnvironmentName, PipelineName, ServiceName, TargetName, TaskId},
    subject::Subject,
    units::{Millis, Timestamp},
};
use swell_views::targets::name_of;
use swell_wire::{
    build::excerpt::SEARCH_CHARS_MAX,
    service_logs::{LOG_PAGE_BYTES, LOG_PAGE_WEIGHT_MAX, LogFilter, LogPage, LogSearch},
};

/// Maximum number of targets that a filtered log covers, unless it is followed.
const SEARCHED_TARGETS_MAX: usize = 1000;

const TAIL_DEFAULT: u32 = 100;

/// The largest page as MessagePack, in bytes.
const PAGE_BYTES_MAX: usize = LOG_PAGE_WEIGHT_MAX + 2 * LOG_PAGE_BYTES;

/// Streams the output of a pipeline's services, merged by time, with one JSON object per line. The
/// targets filter all output that they keep. A notice reports any output that is left out.
#[utoipa::path(
    get, path = "/v1/pipelines/{name}/logs", operation_id = "getServiceLogs", tag = "pipelines",
    params(("name" = String, Path), ServiceLogQuery),
    responses((status = OK, body = ServiceLogEntry, content_type = "application/x-ndjson")),
)]
pub async fn read(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    caller: Caller,
    At(pipeline): At<PipelineName>,
    Params(query): Params<ServiceLogQuery>,
) -> Result<Response, Problem> {
    let wanted = wanted_by(&query)?;
    let asked_tail = query.tail;
    let follow = query.follow;
    let environment = query.environment.clone();
    let service = query.service.clone();
    let deployment = app
        .read(move |view| {
            with_service(view, chosen_deployment(view, &pipeline, environment)?, service)
        })
        .await?;
    let chosen = Resource::Deployment(deployment.id());
    app.read_here(|view| Ok(rights.check(view, Permission::ReadOutput, &chosen)?))?;

    let reader = app.log_relay.reader(caller.0.to_string(), deployment.id(), query.service.clone());

    let reader = reader.ok_or_else(|| {
        let detail = "too many logs of services are being read, with this token or on this server";
        Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "busy",
            detail,
            "end another `swell logs`, or retry later",
        )
        .retryable()
    })?;

    let found = app.read(move |view| sources(view, &deployment, query)).await?;
    let (targets, notices) = match found {
        Sources::Targets(targets, notices) => (targets, notices),
        Sources::Task(log) => {
            let entries =
                log.entries(app, Wanted { tail: asked_tail, ..wanted }, &rights, &caller.0);
            let entries = entries.filter(move |entries| {
                // The reader keeps its slot until the stream ends.
                let _slot = &reader;
                std::future::ready(!entries.is_empty())
            });
            return Ok(ndjson(entries.map(|entries| lines_of(&entries))));
        }
    };
    let notices: Vec<_> =
        notices.into_iter().map(|text| ServiceLogEntry::Notice { text }).collect();
    let log = MergedLog::new(reader, targets, wanted);
    let rounds = stream::unfold(log, |mut log| async move { Some((log.next().await?, log)) });
    let entries = stream::iter([notices])
        .chain(rounds)
        .filter(move |entries| std::future::ready(follow || !entries.is_empty()));
    Ok(ndjson(entries.map(|entries| lines_of(&entries))))
}

fn wanted_by(query: &ServiceLogQuery) -> Result<Wanted, Problem> {
    if query.search.as_deref().is_some_and(|text| LogSearch::new(text).is_none()) {
        let hint = format!("search for up to {SEARCH_CHARS_MAX} characters");
        return Err(Problem::invalid("`search` is too long", hint));
    }
    if query.follow && query.until.is_some() {
        return Err(Problem::invalid("a log with `until` cannot be followed", "leave one out"));
    }

    let filter = LogFilter {
        since: Timestamp(query.since.unwrap_or(0)),
        age_max: query.since_ms.map(Millis),
        until: query.until.map(Timestamp),
        search: query.search.clone(),
    };
    let default = if query.is_filtered() { None } else { Some(TAIL_DEFAULT) };
    Ok(Wanted { filter, tail: checked_tail(query.tail)?.or(default), follow: query.follow })
}

/// The running accessory of `deployment` that is called `service`, or else `deployment` itself.
fn with_service(
    view: &View,
    deployment: Deployment,
    service: Option<ServiceName>,
) -> Result<Deployment, Problem> {
    let mut accessories = accessories_of(view, &deployment.id())?.into_iter();
    let named = accessories.find(|one| one.is_in_use() && one.pipeline.accessory() == service);
    Ok(named.unwrap_or(deployment))
}

fn lines_of(entries: &[ServiceLogEntry]) -> io::Result<Bytes> {
    let lines: Result<Vec<String>, _> = entries.iter().map(serde_json::to_string).collect();
    Ok((lines?.join("\n") + "\n").into())
}

/// Where the requested output is.
enum Sources {
    /// The number and name of each target to read, and notices on the targets that are left out.
    Targets(Vec<(u32, String)>, Vec<String>),
    Task(TaskLog),
}

fn sources(
    view: &View,
    deployment: &Deployment,
    query: ServiceLogQuery,
) -> Result<Sources, Problem> {
    let Deployment { pipeline, environment, .. } = deployment;
    let health = DeploymentHealth::of(view, deployment, &connected(view)?)?;
    let drained = drained_from(view, environment)?;
    let named = query.target.as_ref().map(|name| member(view, environment, &drained, name));
    let named = named.transpose()?;
    if let Some(mut log) = task_log(view, deployment, &health, &query)? {
        if query.follow {
            let hint = "follow one run with `swell task logs`; `swell task ls` lists the runs";
            return Err(Problem::invalid("the log of a task cannot be followed here", hint));
        }
        if let Some(name) = &query.target {
            log.keep_target(name.as_str());
        }
        return Ok(Sources::Task(log));
    }
    // Targets keep the output of what has left them, as after a drain or a failed first deploy.
    let may_have_run = deployment.is_in_use() || !deployment.history.is_empty();
    if health.total() == 0 && !may_have_run {
        return Err(no_log(
            format!("no target of {environment} runs {pipeline}"),
            format!("`swell history {pipeline}` lists its rollouts"),
        ));
    }

    let mut notices = Vec::new();
    let chosen = match named {
        Some(target) => vec![target],
        None => chosen_targets(view, deployment, &health, &drained, &query, &mut notices)?,
    };
    let mut targets = Vec::new();
    for target in chosen {
        targets.push((target, name_of(view, target)?));
    }
    if targets.is_empty() && query.follow {
        let detail = format!("no target of {environment} can send that output");
        return Err(no_log(
            detail,
            "`swell fleet ls` shows which targets are connected".to_owned(),
        ));
    }
    Ok(Sources::Targets(targets, notices))
}

/// The drained targets that `environment` would otherwise select. They keep their output.
fn drained_from(view: &View, environment: &EnvironmentName) -> Result<RoaringBitmap, Problem> {
    let mut drained = RoaringBitmap::new();
    let Some(Environment { selector, .. }) = view.get(&key(environment.as_str()))? else {
        return Ok(drained);
    };

    // Every drained target is cordoned, so the other targets need not be read.
    let mut cordoned = RoaringBitmap::new();
    view.for_each(Scan::all(), |attributes: TargetAttributes| {
        cordoned |= attributes.cordoned.bitmap(attributes.chunk);
    })?;
    for index in cordoned {
        let Some(target) = view.get::<Target>(&key(index))? else { continue };
        let was_drained = target.is_drained;
        let returned = Target { is_drained: false, ..target };
        if was_drained && returned.is_selected_by(&selector) {
            drained.insert(index);
        }
    }
    Ok(drained)
}

/// The number of the target `name`, which must belong to `environment` or be `drained` from it.
fn member(
    view: &View,
    environment: &EnvironmentName,
    drained: &RoaringBitmap,
    name: &TargetName,
) -> Result<u32, Problem> {
    let target: TargetByName =
        existing(view, &key(name.as_str()), || Subject::Target(name.clone()))?;
    if !drained.contains(target.index) && !is_member(view, environment, target.index)? {
        return Err(no_log(
            format!("{name} is not a target of {environment}"),
            format!("`swell fleet ls --env {environment}` lists them"),
        ));
    }
    Ok(target.index)
}

/// The targets to read, the unhealthy ones first. Adds a notice for those that do not fit.
fn chosen_targets(
    view: &View,
    deployment: &Deployment,
    health: &DeploymentHealth,
    drained: &RoaringBitmap,
    query: &ServiceLogQuery,
    notices: &mut Vec<String>,
) -> Result<Vec<u32>, Problem> {
    let order = [
        TargetHealth::Unhealthy,
        TargetHealth::Starting,
        TargetHealth::Healthy,
        TargetHealth::Unreachable,
    ];
    let service = query.service.as_ref().and_then(|service| health.services.get(service));
    let runs_it = |target: &u32| service.is_none_or(|service| service.targets.contains(*target));
    let mut chosen: Vec<u32> =
        order.into_iter().flat_map(|kind| health.targets(kind)).filter(runs_it).collect();

    // The other targets may have run the service before, or may get it while it is followed.
    let mut others = members(view, &deployment.environment)?;
    let needs_others = query.is_filtered() || health.total() == 0;
    if !needs_others {
        others &= if query.follow { connected(view)? } else { RoaringBitmap::new() };
    }
    others |= drained;
    others -= chosen.iter().collect::<RoaringBitmap>();

    let limit = if query.is_filtered() && !query.follow { SEARCHED_TARGETS_MAX } else { GROUP_MAX };
    let total = chosen.len();
    if total > limit {
        chosen.truncate(limit);
        notices.push(format!(
            "showing {limit} of {total} targets, the unhealthy ones first; name another with --target"
        ));
    } else if total as u64 + others.len() <= limit as u64 {
        chosen.extend(others);
    } else if needs_others {
        notices.push(format!(
            "{} targets that may have run it earlier are left out; name one with --target",
            others.len()
        ));
    }
    if chosen.len() > GROUP_MAX {
        notices.push(format!("the lines are sorted by time within each {GROUP_MAX} targets"));
    }
    Ok(chosen)
}

/// The runs that `query` names. `None` if it names a service, or nothing.
fn task_log(
    view: &View,
    deployment: &Deployment,
    health: &DeploymentHealth,
    query: &ServiceLogQuery,
) -> Result<Option<TaskLog>, Problem> {
    let Deployment { pipeline, environment, .. } = deployment;
    let history = TaskHistory::load(view, pipeline, environment)?;
    if let Some(id) = query.task_run.map(TaskId) {
        let detail = format!("{pipeline} has no run {id} in {environment}");
        let hint = format!("`swell task ls {pipeline}` lists its runs");
        return TaskLog::of_run(view, &history, id)?.map(Some).ok_or_else(|| no_log(detail, hint));
    }

    let Some(name) = &query.service else { return Ok(None) };
    let services = services_of(view, deployment, health)?;
    if services.contains(name) {
        return Ok(None);
    }
    if let Some(log) = TaskLog::of_task(view, &history, name.as_str())? {
        return Ok(Some(log));
    }

    let services: Vec<&str> = services.iter().map(ServiceName::as_str).collect();
    let mut hint = format!("its services are: {}", services.join(", "));
    let tasks: BTreeSet<&str> = history.runs.iter().map(|(_, task)| task.as_str()).collect();
    if !tasks.is_empty() {
        hint += &format!("; the tasks that have run are: {}", Vec::from_iter(tasks).join(", "));
    }
    Err(no_log(format!("{pipeline} has no service {name}"), hint))
}

/// The services of the releases that `deployment` runs, or else of the one that it tried last.
fn services_of(
    view: &View,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<BTreeSet<ServiceName>, Problem> {
    let mut known = BTreeSet::new();
    let last = deployment.stable.as_ref().or(deployment.history.first().map(|past| &past.release));
    for id in health.releases.keys().chain(last) {
        let release = view.get::<Release>(&release_key(id))?;
        known.extend(release.into_iter().flat_map(|release| release.file.service.into_keys()));
    }
    Ok(known)
}

fn no_log(detail: String, hint: String) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "no_log", detail, hint)
}

/// Receives the page that an agent was asked to send.
pub async fn answer(
    State(app): State<App>,
    At(ticket): At<u128>,
    mut request: Request,
) -> Result<StatusCode, Problem> {
    let reader = app.log_relay.redeem(ticket).ok_or_else(|| {
        Problem::new(
            StatusCode::NOT_FOUND,
            "not_asked",
            "no request is waiting for this page of service logs",
            "send output only when asked, and once",
        )
    })?;

    DefaultBodyLimit::max(PAGE_BYTES_MAX).apply(&mut request);
    let bytes = request.extract::<Bytes, _>().await.ok();
    let page =
        bytes.and_then(|bytes| rmp_serde::from_slice(&bytes).ok()).filter(LogPage::is_bounded);
    let page = page.ok_or_else(|| {
        Problem::invalid(
            "the body is not a valid page of service logs, or is too large",
            "run the server's version of the agent",
        )
    })?;

    // The reader may have left meanwhile.
    reader.send(page).ok();
    Ok(StatusCode::NO_CONTENT)
}

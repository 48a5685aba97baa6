//! `/v1/pipelines/{name}/logs`: the output of running services as NDJSON. Agents send the pages of
//! that output to `/v1/agents/logs/{ticket}`.

use std::{collections::BTreeSet, io};

use axum::{
    RequestExt as _,
    extract::{DefaultBodyLimit, Request, State},
    response::Response,
};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use hyper::StatusCode;

use super::{
    logs::{checked_tail, ndjson},
    rollbacks::chosen_deployment,
};
use crate::{
    app::{App, existing},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Params},
    problem::Problem,
    streams::log_merge::MergedLog,
};
use swell_api::build::log::{ServiceLogEntry, ServiceLogQuery};
use swell_raft::View;
use swell_records::{
    fleet::{TargetByName, connected, is_member},
    health::TargetHealth,
    release::{Release, release_key},
    rollout::{Deployment, accessories_of},
    tables::{ReadTables, key},
};
use swell_rules::{
    access::{Permission, Resource},
    health::DeploymentHealth,
};
use swell_values::{
    ids::{PipelineName, ServiceName},
    subject::Subject,
    units::Millis,
};
use swell_views::targets::name_of;
use swell_wire::service_logs::{LOG_PAGE_BYTES, LOG_TAIL_MAX, LogPage, LogStart};

/// Maximum number of targets whose output one request merges.
const TARGETS_MAX: usize = 50;

const TAIL_DEFAULT: u32 = 100;

/// The largest page as MessagePack, in bytes.
const PAGE_BYTES_MAX: usize = 4 * LOG_PAGE_BYTES;

/// Streams the output of a pipeline's services, merged by time, with one JSON object per line.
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
    let lines = checked_tail(query.tail)?.unwrap_or(if query.since_ms.is_some() {
        LOG_TAIL_MAX
    } else {
        TAIL_DEFAULT
    });
    let start = LogStart::Tail { lines, age_max: query.since_ms.map(Millis) };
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

    let (targets, total) = app.read(move |view| targets(view, &deployment, query)).await?;
    let notice = (total > TARGETS_MAX as u64).then(|| {
        let text = format!("showing {TARGETS_MAX} of {total} targets, the unhealthy ones first; name another with --target");
        vec![ServiceLogEntry::Notice { text }]
    });
    let log = MergedLog::new(reader, targets, &start, follow);
    let rounds = stream::unfold(log, |mut log| async move { Some((log.next().await?, log)) });
    let entries = stream::iter(notice)
        .chain(rounds)
        .filter(move |entries| std::future::ready(follow || !entries.is_empty()));
    Ok(ndjson(entries.map(|entries| lines_of(&entries))))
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

/// Returns the number and name of each target to read, and the total number of targets.
fn targets(
    view: &View,
    deployment: &Deployment,
    query: ServiceLogQuery,
) -> Result<(Vec<(u32, String)>, u64), Problem> {
    let pipeline = &deployment.pipeline;
    let health = DeploymentHealth::of(view, deployment, &connected(view)?)?;
    let environment = &deployment.environment;
    if health.total() == 0 {
        return Err(no_log(
            format!("no target of {environment} runs {pipeline}"),
            format!("`swell history {pipeline}` lists its rollouts"),
        ));
    }

    if let Some(service) = &query.service {
        check_service(view, deployment, &health, service)?;
    }
    if let Some(name) = query.target {
        let target: TargetByName =
            existing(view, &key(name.as_str()), || Subject::Target(name.clone()))?;
        if !is_member(view, environment, target.index)? {
            return Err(no_log(
                format!("{name} is not a target of {environment}"),
                format!("`swell fleet ls --env {environment}` lists them"),
            ));
        }
        return Ok((vec![(target.index, name.to_string())], 1));
    }

    let order = [
        TargetHealth::Unhealthy,
        TargetHealth::Starting,
        TargetHealth::Healthy,
        TargetHealth::Unreachable,
    ];
    let service = query.service.and_then(|service| health.services.get(&service));
    let runs_it = |target: &u32| service.is_none_or(|service| service.targets.contains(*target));
    let all = order.into_iter().flat_map(|kind| health.targets(kind));
    let first = all.filter(runs_it).take(TARGETS_MAX);
    let named: Result<_, Problem> =
        first.map(|target| Ok((target, name_of(view, target)?))).collect();
    Ok((named?, service.map_or(health.total(), |service| service.targets.len())))
}

fn check_service(
    view: &View,
    deployment: &Deployment,
    health: &DeploymentHealth,
    service: &ServiceName,
) -> Result<(), Problem> {
    let mut known = BTreeSet::new();
    for id in health.releases.keys().chain(&deployment.stable) {
        known.extend(
            view.get::<Release>(&release_key(id))?
                .into_iter()
                .flat_map(|release| release.file.service.into_keys()),
        );
    }

    if known.contains(service) {
        return Ok(());
    }
    let known: Vec<&str> = known.iter().map(ServiceName::as_str).collect();
    Err(no_log(
        format!("{} has no service {service}", deployment.pipeline),
        format!("its services are: {}", known.join(", ")),
    ))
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

//! `/v1/runners`: the machines that run builds.

use std::{collections::BTreeSet, sync::Arc};

use axum::{Json, extract::State};
use hyper::StatusCode;

use crate::{
    app::{Answer, App, existing},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::{
    fleet::{RunnerView, requests::EditRunner},
    page::Listing,
};
use swell_raft::View;
use swell_records::{
    build::{LiveAttempt, Runner},
    fleet::FleetAction,
    rejection::Rejection,
    tables::{Key, ReadTables, SCAN_RECORDS_MAX, Scan, key},
};
use swell_rules::authorization::access::Rights;
use swell_values::{ids::RunnerName, subject::Subject};

/// Lists runners by name, with the builds that run there.
#[utoipa::path(
    get, path = "/v1/runners", operation_id = "listRunners", tag = "fleet",
    params(Listing), responses((status = OK, body = Page<RunnerView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<Listing>,
) -> Result<Json<Page<RunnerView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<RunnerName> = page::cursor(&query.cursor)?;
    let available = app.sessions.available_runners();
    app.read(move |view| {
        let scan = page::scan(Key::all(), after.map(|name| key(name.as_str())));
        let (runners, last) = page::collect::<_, Runner>(view, scan, limit, |_| true)?;
        let items = runners
            .into_iter()
            .map(|runner| with_builds(view, &rights, runner, &available))
            .collect::<Result<_, Problem>>()?;
        Ok(Json(Page {
            items,
            next: last.map(|last| last.name.to_string()),
            as_of: view.applied(),
        }))
    })
    .await
}

fn with_builds(
    view: &View,
    rights: &Rights,
    runner: Runner,
    available: &BTreeSet<RunnerName>,
) -> Result<RunnerView, Problem> {
    let live: Vec<LiveAttempt> =
        view.scan(&Scan::prefix(key(runner.name.as_str())), SCAN_RECORDS_MAX)?;
    let is_available = available.contains(&runner.name);
    let all = live.iter().map(|live| live.build.to_string()).collect();

    let mut builds = Vec::new();
    for LiveAttempt { build, .. } in live {
        if rights.sees(view, &Subject::Build(build))? {
            builds.push(build.to_string());
        }
    }
    Ok(RunnerView { builds, ..RunnerView::new(runner, all, is_available) })
}

/// Shows a runner with the builds that run there.
#[utoipa::path(
    get, path = "/v1/runners/{name}", operation_id = "getRunner", tag = "fleet",
    params(("name" = String, Path)), responses((status = OK, body = RunnerView)),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    At(name): At<RunnerName>,
) -> Result<Answer<RunnerView>, Problem> {
    shown(&app, rights, name).await
}

async fn shown(
    app: &App,
    rights: Arc<Rights>,
    name: RunnerName,
) -> Result<Answer<RunnerView>, Problem> {
    let available = app.sessions.available_runners();
    app.read(move |view| {
        let runner = existing(view, &key(name.as_str()), || Subject::Runner(name.clone()))?;
        Ok(Answer::read(view, with_builds(view, &rights, runner, &available)?, None))
    })
    .await
}

/// Changes the labels of a runner, drains it, or lets it take builds again.
#[utoipa::path(
    post, path = "/v1/runners/{name}/edit", operation_id = "editRunner", tag = "fleet",
    params(("name" = String, Path)), request_body = EditRunner, responses((status = OK, body = RunnerView)),
)]
pub async fn edit(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    caller: Caller,
    guards: Guards,
    At(name): At<RunnerName>,
    Body(EditRunner { labels, drained }): Body<EditRunner>,
) -> Result<Answer<RunnerView>, Problem> {
    let outcome = app
        .propose(
            caller,
            guards,
            FleetAction::EditRunner { name: name.clone(), labels, is_drained: drained },
        )
        .await?;
    Ok(shown(&app, rights, name).await?.after(&outcome))
}

/// Removes a stopped runner. Unless its token is revoked, the runner can connect again, and then
/// returns without its labels.
#[utoipa::path(
    delete, path = "/v1/runners/{name}", operation_id = "removeRunner", tag = "fleet",
    params(("name" = String, Path)), responses((status = NO_CONTENT, description = "The runner is removed.")),
)]
pub async fn remove(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<RunnerName>,
) -> Result<StatusCode, Problem> {
    if app.sessions.available_runners().contains(&name) {
        return Err(Rejection::RunnerInUse(Subject::Runner(name)).into());
    }
    app.propose(caller, guards, FleetAction::RemoveRunner { name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

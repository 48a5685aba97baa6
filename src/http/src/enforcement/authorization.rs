//! Authorization: the layer that asks the decision about each request of a person, before its
//! handler runs and for as long as its response lasts. It runs after the server has caught up for a
//! read, so a revoked grant counts on every server at once.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{MatchedPath, Request, State},
    middleware::Next,
    response::{IntoResponse, Response},
};
use hyper::{StatusCode, Uri};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    app::App,
    auth::{
        access_rules::{Needs, On, Rule},
        caller::Caller,
        peer::Peer,
        rights::OfferedRights,
    },
    enforcement::{
        access::{for_git, is_from_git},
        named::Named,
        service_output,
    },
    limits::request_classes::{RequestClass, hold},
    problem::Problem,
};
use swell_raft::View;
use swell_repositories::HostedRepositories;
use swell_rules::authorization::access::{Permission, Resource, Rights};
use swell_values::principal::Principal;

/// Minimum interval between two checks of an open stream.
const RECHECK_EVERY: Duration = Duration::from_millis(100);

/// Passes a request to its handler if the caller has the permission that the endpoint names.
pub async fn guard(
    State(app): State<App>,
    matched: MatchedPath,
    request: Request,
    next: Next,
) -> Response {
    let Some(rule) = app.rules.find(request.method(), matched.as_str()) else {
        return Problem::internal("a request without a rule was admitted").into_response();
    };
    let (permission, on) = match rule.needs {
        Needs::Permission { permission, on, .. } => (permission, on),
        Needs::Git if is_push(request.uri()) => (Permission::Push, On::Path),
        Needs::Git => (Permission::Read, On::Path),
        Needs::Nothing
        | Needs::OneOf(_)
        | Needs::Signature
        | Needs::JoinToken
        | Needs::Certificate => return next.run(request).await,
    };

    let is_git = is_from_git(rule, &request);
    match answer(&app, rule, permission, on, request, next).await {
        Ok(response) => response,
        Err(problem) if is_git => for_git(&problem),
        Err(problem) => problem.into_response(),
    }
}

/// Whether a request below `/git/` is part of a push.
pub fn is_push(uri: &Uri) -> bool {
    HostedRepositories::is_push(uri.path().splitn(4, '/').nth(3).unwrap_or_default(), uri.query())
}

async fn answer(
    app: &App,
    rule: &Rule,
    permission: Permission,
    on: On,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let unknown = || Problem::internal("a request without a caller was admitted");
    let Caller(caller) = request.extensions().get::<Caller>().cloned().ok_or_else(unknown)?;
    let mut rights = load(app, &caller)?;

    // The outer layer has admitted only the machines that the endpoint lists.
    if rights.is_administrator() || !caller.role.is_person() {
        return handle(on, rights, request, next).await;
    }

    let (named, request) = Named::of(rule, on, request).await?;
    let Some(named) = named else { return handle(on, rights, request, next).await };
    let permission = if on == On::Command { Permission::UseOwnAccount } else { permission };

    let mut checked = check_named(app, &rights, permission, &named).await;
    if checked.is_err() && rule.class == RequestClass::Change && on != On::Site {
        // The resource or the grant may have just been created on another server.
        app.token_freshness.wait(&app.node).await?;
        rights = load(app, &caller)?;
        checked = check_named(app, &rights, permission, &named).await;
    }
    let resource = checked?;

    let is_long = matches!(rule.class, RequestClass::Watch | RequestClass::Transfer);
    let watcher = match request.extensions().get::<Arc<Peer>>() {
        Some(peer) if is_long && on == On::Path => {
            let watch = watch(app.clone(), caller, permission, resource, Arc::clone(peer));
            Some(AbortOnDropHandle::new(tokio::spawn(watch)))
        }
        _ => None,
    };

    let response = handle(on, Arc::clone(&rights), request, next).await?;
    let response = service_output::withhold(app, rights, response).await?;
    Ok(hold(response, watcher))
}

fn load(app: &App, caller: &Principal) -> Result<Arc<Rights>, Problem> {
    app.read_here(|view| Ok(Arc::new(Rights::load(view, caller)?)))
}

/// Runs the handler. Discards the answer of one that had to filter and did not take the rights.
async fn handle(
    on: On,
    rights: Arc<Rights>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let offered = OfferedRights::new(rights);
    request.extensions_mut().insert(offered.clone());

    let response = next.run(request).await;
    if on == On::Filtered && response.status().is_success() && !offered.was_taken() {
        return Err(Problem::internal("the handler did not filter its answer by `CallerRights`"));
    }
    Ok(response)
}

async fn check_named(
    app: &App,
    rights: &Rights,
    permission: Permission,
    named: &Named,
) -> Result<Resource, Problem> {
    let resource = named.resource(app).await?;
    match app.read_here(|view| Ok(rights.check_somewhere(view, permission, &resource)?)) {
        Ok(()) => Ok(resource),
        // The refusal names the pipeline, which the caller must not learn.
        Err(problem) if problem.status == StatusCode::NOT_FOUND.as_u16() => Err(named.not_found()),
        Err(problem) => Err(problem),
    }
}

/// Cuts the connection of a stream or a transfer when its caller loses the permission.
async fn watch(
    app: App,
    caller: Principal,
    permission: Permission,
    resource: Resource,
    peer: Arc<Peer>,
) {
    let mut events = app.node.last_event();
    let recheck = |view: &View| -> Result<(), Problem> {
        Ok(Rights::load(view, &caller)?.check_somewhere(view, permission, &resource)?)
    };
    loop {
        tokio::time::sleep(RECHECK_EVERY).await;
        if app.read_here(recheck).is_err() {
            tracing::info!(%caller, "access was lost, closing its connection");
            peer.cut();
            return;
        }
        if events.changed().await.is_err() {
            return;
        }
    }
}

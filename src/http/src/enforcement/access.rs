//! The layer that authenticates a request, checks that its endpoint is for that kind of sender, and
//! applies the limits. Requests to an endpoint without a rule are refused.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    extract::{MatchedPath, Request, State},
    middleware::Next,
    response::{IntoResponse, Response},
};
use hyper::{
    Method, StatusCode,
    header::{HeaderValue, USER_AGENT, WWW_AUTHENTICATE},
    http::request::Parts,
};

use crate::{
    App,
    auth::{
        access_rules::{Needs, Rule},
        browser,
        caller::Caller,
    },
    enforcement::{
        authentication::{Authenticated, authenticate, line, token_of},
        authorization::is_push,
    },
    input,
    limits::request_classes::{RequestClass, hold},
    problem::Problem,
    reads::consistency,
};
use swell_records::{fleet::is_cache, token::Denial};
use swell_values::principal::{Principal, Role};

/// Passes a request to its endpoint if the endpoint's rule allows it. Aborts the request if the
/// response does not begin within the timeout.
pub async fn guard(
    State(app): State<App>,
    matched: MatchedPath,
    request: Request,
    next: Next,
) -> Response {
    // An endpoint that nobody gave a rule is closed, so forgetting the rule cannot open it.
    //
    // The checks then go from the sender to the server: who asks, whether that sender is within its
    // quota, and whether the server has a free slot. Slots are shared by all senders of a class. If
    // they were taken first, requests with a wrong token, or one client over its quota, could
    // occupy them and lock out everyone else. The body is not read until all checks have passed.
    let Some(rule) = app.rules.find(request.method(), matched.as_str()) else {
        return without_rule(request.method(), request.uri().path()).into_response();
    };

    let (head, body) = request.into_parts();
    let allowed = allow(&app, rule, &head).await;
    let mut request = Request::from_parts(head, body);
    match allowed {
        Ok(None) => {}
        Ok(Some(principal)) => {
            tracing::Span::current().record("principal", tracing::field::display(&principal));
            request.extensions_mut().insert(Caller(principal));
        }
        Err(problem)
            if problem.status == StatusCode::FORBIDDEN.as_u16() && is_from_git(rule, &request) =>
        {
            return for_git(&problem);
        }
        Err(problem) => return challenge(rule, problem),
    }

    // A server that is cut off from the majority gets no updates. A client that waited for them
    // here would take the silence for calm, so it is sent to another server.
    if rule.class.needs_majority() && !app.sessions.may_serve() {
        return no_majority().into_response();
    }

    let sender = request.extensions().get::<Caller>().map(|caller| &caller.0);
    let is_from_cache = rule.class == RequestClass::Content
        && sender
            .and_then(|sender| token_of(&app, sender).ok()?.grant.target)
            .is_some_and(|target| is_cache(&target.labels));
    let now = Instant::now();
    let admitted = if is_from_cache {
        app.quotas.admit_cache(sender, now)
    } else {
        app.quotas.admit(sender, rule.class, now)
    };
    let share = match admitted {
        Ok(share) => Arc::new(share),
        Err(exceeded) => return exceeded.answer(sender),
    };

    let Some(slot) = app.request_slots.enter(rule.class) else {
        return rule.class.busy(request.version());
    };
    if matches!(rule.needs, Needs::Nothing | Needs::Signature) {
        // An unauthenticated client must not hold a slot by sending or reading slowly.
        return within(app.options.request_timeout, next.run(request)).await;
    }

    // A request costs the server something for longer than its handler runs. So the slot and the
    // sender's share are released together, when the last of their holders is gone: the body of the
    // response, or the WebSocket session or stream that took the slot from the request.
    let slot = slot.with(Arc::clone(&share));
    request.extensions_mut().insert(share);
    request.extensions_mut().insert(slot.clone());

    let authenticated = Authenticated::begin(&app, rule, &request);
    let mut response = answer(&app, rule, request, next).await;
    if let Some(authenticated) = authenticated {
        response = authenticated.answered(&app, response);
    }
    hold(response, slot)
}

fn without_rule(method: &Method, path: &str) -> Problem {
    let detail = format!("{method} {path} has no access rule");
    Problem::new(StatusCode::FORBIDDEN, "forbidden", detail, "`/openapi.json` lists the endpoints")
}

fn no_majority() -> Problem {
    let detail = "this server cannot reach a majority of the servers";
    let hint = "use another server; see `swell cluster status`";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no_majority", detail, hint).retryable()
}

async fn answer(app: &App, rule: &Rule, request: Request, next: Next) -> Response {
    if rule.streams {
        return consistency::run(&app.node, rule, request, next).await;
    }
    let answer = async {
        match input::received(request).await {
            Ok(request) => consistency::run(&app.node, rule, request, next).await,
            Err(problem) => problem.into_response(),
        }
    };
    within(app.options.request_timeout, answer).await
}

async fn within(limit: Duration, answer: impl Future<Output = Response>) -> Response {
    tokio::time::timeout(limit, answer).await.unwrap_or_else(|_| {
        let detail = format!("no answer within {} s; a change may still be made", limit.as_secs());
        let hint = "check whether the change was made, or repeat the request with the same `Idempotency-Key`";
        Problem::new(StatusCode::GATEWAY_TIMEOUT, "timed_out", detail, hint).retryable().into_response()
    })
}

async fn allow(app: &App, rule: &Rule, request: &Parts) -> Result<Option<Principal>, Problem> {
    browser::check_origin(&request.headers, &request.uri)?;
    let machines: &[Role] = match rule.needs {
        Needs::Nothing | Needs::Signature => return Ok(None),
        Needs::OneOf(machines) | Needs::Permission { machines, .. } => machines,
        Needs::JoinToken | Needs::Certificate => &Role::JOINING,
        Needs::Git => {
            let path = request.uri.path();
            // Authorization uses the raw path and handlers use the decoded path, so the two must be
            // equal.
            if path.contains('%') {
                let detail = "a path below `/git/` must not contain `%`";
                return Err(Problem::invalid(
                    detail,
                    "write the name of the repository without escapes",
                ));
            }
            if is_push(&request.uri) { &[] } else { &[Role::Runner] }
        }
    };

    let sender = authenticate(app, request, rule.needs).await?;
    let role = sender.role;
    let is_for_people = matches!(rule.needs, Needs::Permission { .. } | Needs::Git);
    if machines.contains(&role) || (is_for_people && role.is_person()) {
        return Ok(Some(sender));
    }

    let line = line(&request.method, &request.uri);
    app.denials.record(sender, Denial::Forbidden, &line);
    let mut names: Vec<_> = machines.iter().map(|role| role.name()).collect();
    if is_for_people {
        names.insert(0, "of a person");
    }
    let detail = format!("{line} needs the role {}, and yours is {role}", names.join(" or "));
    let hint = "use a token of that role, or ask an administrator";
    Err(Problem::new(StatusCode::FORBIDDEN, "forbidden", detail, hint))
}

/// Git shows the body of an error only if it is plain text.
pub(super) fn for_git(problem: &Problem) -> Response {
    (problem.status_code(), format!("{}; {}\n", problem.detail, problem.hint)).into_response()
}

pub(super) fn is_from_git(rule: &Rule, request: &Request) -> bool {
    rule.needs == Needs::Git
        && request
            .headers()
            .get(USER_AGENT)
            .is_some_and(|agent| agent.as_bytes().starts_with(b"git/"))
}

fn challenge(rule: &Rule, problem: Problem) -> Response {
    let scheme = match rule.needs {
        Needs::Git => "Basic realm=\"groundswell: the password is your token\"",
        _ => "Bearer realm=\"groundswell\"",
    };
    let unauthorized = problem.status == StatusCode::UNAUTHORIZED.as_u16();
    let mut response = problem.into_response();
    if unauthorized {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(scheme));
    }
    response
}

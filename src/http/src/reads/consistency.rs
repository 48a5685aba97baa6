//! Read consistency. A server catches up with the leader before it reads, so clients see their own
//! changes on every server.

use axum::{
    extract::Request,
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use hyper::{
    StatusCode,
    header::{HeaderName, HeaderValue},
};
use swell_raft::Node;
use swell_wire::interfaces::ProposeError;

use crate::{auth::access_rules::Rule, limits::request_classes::RequestClass, problem::Problem};

/// With the value [`LOCAL`], this header marks a request that accepts this server's possibly stale
/// state, or a response that had to use that state.
const CONSISTENCY_HEADER: HeaderName = HeaderName::from_static("swell-consistency");
const LOCAL: &str = "local";

/// Paths that skip catching up. They describe this server itself, and matter most when there is no
/// leader.
const LOCAL_PATHS: [&str; 5] =
    ["/metrics", "/v1/cluster", "/v1/cluster/ca", "/v1/cluster/servers", "/v1/whoami"];

/// Passes a request to its endpoint once state is recent enough for it. Changes and sessions ensure
/// consistency themselves.
pub async fn run(node: &Node, rule: &Rule, request: Request, next: Next) -> Response {
    let reads = matches!(
        rule.class,
        RequestClass::Read | RequestClass::Watch | RequestClass::Content | RequestClass::Transfer
    );
    if !reads
        || LOCAL_PATHS.contains(&rule.path.as_str())
        || request.headers().get(CONSISTENCY_HEADER).is_some_and(|value| value == LOCAL)
    {
        return next.run(request).await;
    }

    let is_one_resource = rule.class == RequestClass::Read && rule.path.ends_with('}');
    // Boxed to keep the future small for changes, which never get here.
    let Err(error) = Box::pin(catch_up(node, is_one_resource)).await else {
        return next.run(request).await;
    };
    if !is_one_resource {
        let mut response = next.run(request).await;
        // A stale 404 or 403 is not passed on: the resource may have been created, or access
        // granted, since.
        if !matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::FORBIDDEN) {
            response.headers_mut().insert(CONSISTENCY_HEADER, HeaderValue::from_static(LOCAL));
            return response;
        }
    }

    match error {
        ProposeError::TimedOut => {
            let detail = "this server is behind the leader";
            let hint = "retry in a few seconds, or use another server";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "behind", detail, hint)
                .retryable()
                .into_response()
        }
        error => Problem::from(error).into_response(),
    }
}

/// Catches up with the leader. Unless `must` is set, gives up as soon as this server loses contact
/// with the majority.
async fn catch_up(node: &Node, must: bool) -> Result<(), ProposeError> {
    let mut in_touch = node.in_touch();
    tokio::select! {
        biased;
        view = node.linearizable_view() => view.map(drop),
        () = async { drop(in_touch.wait_for(|in_touch| !in_touch).await) }, if !must => Err(ProposeError::NoLeader),
    }
}

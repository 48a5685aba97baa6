//! The sender of a request. Must not know how its token is verified, nor what it may do.

use axum::extract::FromRequestParts;
use hyper::{StatusCode, http::request::Parts};

use crate::problem::Problem;
use swell_model::principal::Principal;

/// The sender of a request, as its token proves. Only available behind the layer that verifies it.
#[derive(Debug, Clone)]
pub struct Caller(pub Principal);

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        parts
            .extensions
            .get::<Caller>()
            .cloned()
            .ok_or_else(|| unauthorized("the request has no token"))
    }
}

/// The problem that a request does not prove its sender.
pub fn unauthorized(detail: &str) -> Problem {
    Problem::new(
        StatusCode::UNAUTHORIZED,
        "unauthorized",
        detail,
        "set `SWELL_TOKEN`, or run `swell login`",
    )
}

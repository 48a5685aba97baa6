//! The extractor that gives handlers the authenticated sender of a request.

use axum::extract::FromRequestParts;
use hyper::{StatusCode, http::request::Parts};

use crate::problem::Problem;
use swell_values::principal::Principal;

/// The authenticated sender of a request. Only available behind the layer that verifies tokens.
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

/// The error for a request that is not authenticated.
pub fn unauthorized(detail: &str) -> Problem {
    Problem::new(
        StatusCode::UNAUTHORIZED,
        "unauthorized",
        detail,
        "set `SWELL_TOKEN`, or run `swell login`",
    )
}

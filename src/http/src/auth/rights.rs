//! The extractor that gives handlers the rights of the caller, and records that they asked.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use axum::extract::FromRequestParts;
use hyper::http::request::Parts;

use crate::problem::Problem;
use swell_rules::authorization::access::Rights;

/// The caller's rights, with which a handler filters its answer.
pub struct CallerRights(pub Arc<Rights>);

/// The extension of a request that holds the caller's rights.
#[derive(Clone)]
pub struct OfferedRights {
    rights: Arc<Rights>,
    was_taken: Arc<AtomicBool>,
}

impl OfferedRights {
    pub fn new(rights: Arc<Rights>) -> Self {
        Self { rights, was_taken: Arc::default() }
    }

    /// Whether the handler has extracted [`CallerRights`].
    pub fn was_taken(&self) -> bool {
        self.was_taken.load(Ordering::Relaxed)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for CallerRights {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let missing = || Problem::internal("the endpoint's rule names no permission");
        let offered = parts.extensions.get::<OfferedRights>().ok_or_else(missing)?;
        offered.was_taken.store(true, Ordering::Relaxed);
        Ok(Self(Arc::clone(&offered.rights)))
    }
}

//! The time in which a service has no instance, because its last one was stopped on purpose.
//!
//! A service that starts in place stops its old instance first. Requests wait for the new one, so
//! that a deploy or a restart delays them, but does not fail them.

use std::sync::Arc;

use swell_values::units::Millis;
use swell_wire::routing::table::{InstanceState, ServiceRoute};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

/// Maximum number of requests that wait for one service. They all reach the new instance at once,
/// so this is below the 511 connections that Node.js and nginx queue by default.
pub const WAITING_MAX: usize = 500;

/// A gap between two instances of a service.
#[derive(Debug)]
pub struct Gap {
    began: Instant,
    places: Semaphore,
}

impl Gap {
    /// The gap of a service that gets `route`, and was in the gap `before`.
    ///
    /// A gap begins when an instance drains and none serves. An instance that crashes does not
    /// drain, so its users get their error at once.
    pub fn of(route: &ServiceRoute, before: Option<&Arc<Self>>) -> Option<Arc<Self>> {
        let has = |state| route.releases.values().flatten().any(|instance| instance.state == state);
        if has(InstanceState::Serving) {
            return None;
        }
        if let Some(gap) = before {
            return Some(Arc::clone(gap));
        }
        let gap = Self { began: Instant::now(), places: Semaphore::new(WAITING_MAX) };
        has(InstanceState::Draining).then(|| Arc::new(gap))
    }

    /// When requests stop waiting. The timeout counts from the start of the gap, so that an outage
    /// does not delay every later request too.
    pub fn deadline(&self, timeout: Millis) -> Instant {
        self.began + timeout.as_duration()
    }

    /// Takes a place among the waiting requests. Returns `None` if all are taken.
    pub fn enter(&self) -> Option<SemaphorePermit<'_>> {
        self.places.try_acquire().ok()
    }
}

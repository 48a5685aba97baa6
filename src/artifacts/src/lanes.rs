//! Keeps early fetches (prefetches) from crowding out the urgent fetches that a deploy or a
//! rollback waits for. Servers and caches use this admission control.

use std::sync::Arc;

use hyper::HeaderMap;
use parking_lot::{Mutex, MutexGuard};

use swell_wire::distribution::early_requests_max;

/// The header with which an agent marks a request that nothing waits for.
pub const EARLY_HEADER: &str = "priority";
/// The value of [`EARLY_HEADER`], which is the lowest urgency of RFC 9218.
pub const EARLY_PRIORITY: &str = "u=7";

/// Whether a request has [`EARLY_HEADER`].
pub fn is_early(headers: &HeaderMap) -> bool {
    headers.get(EARLY_HEADER).is_some_and(|value| value == EARLY_PRIORITY)
}

#[derive(Debug, Default)]
struct Running {
    early: usize,
    urgent: usize,
}

/// Counts the requests that are being served.
#[derive(Debug, Clone, Default)]
pub struct Lanes(Arc<Mutex<Running>>);

/// Counts one request until it is dropped.
#[derive(Debug)]
pub struct Lane {
    lanes: Lanes,
    is_early: bool,
}

impl Lanes {
    /// Admits a request. An urgent request is always admitted. Returns `None` for an early request
    /// that must be retried later.
    pub fn enter(&self, is_early: bool) -> Option<Lane> {
        let mut running = self.running();
        if is_early && running.early >= early_requests_max(running.urgent) {
            return None;
        }
        *running.of(is_early) += 1;
        Some(Lane { lanes: self.clone(), is_early })
    }

    fn running(&self) -> MutexGuard<'_, Running> {
        self.0.lock()
    }
}

impl Running {
    fn of(&mut self, is_early: bool) -> &mut usize {
        if is_early { &mut self.early } else { &mut self.urgent }
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        *self.lanes.running().of(self.is_early) -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_requests_give_way_while_an_urgent_one_is_served() {
        let lanes = Lanes::default();
        let all_early = || std::iter::from_fn(|| lanes.enter(true)).collect::<Vec<_>>();
        let early = all_early();
        let urgent = lanes.enter(false);
        assert!(early.len() == 32 && urgent.is_some());
        drop(early);
        assert_eq!(all_early().len(), 2);
        drop(urgent);
        assert_eq!(all_early().len(), 32);
    }
}

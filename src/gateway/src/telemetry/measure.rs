//! Request counts by release: totals for the metrics, and the last few minutes for the servers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize},
    },
};

use swell_analysis::{Outcome, Recent, Totals};
use swell_system::clock::unix_ms;
use swell_values::{ids::ReleaseId, service::ServiceKey, units::Millis};
use swell_wire::routing::{
    measurement::{AssetCounts, Counts},
    traffic::{RECENT_WINDOW, RecentTraffic},
};
use tokio::sync::Notify;

/// How long the counts of a release are kept after its last request, once it has left the table.
const SECONDS_KEPT: u64 = 600;

/// Seconds since 1970-01-01T00:00:00Z by this machine's clock.
pub fn unix_second() -> u64 {
    unix_ms() / 1000
}

/// Locks `mutex`, ignoring poisoning. The locks are held for only a few additions, so the counts
/// stay valid after a panic.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The way in which an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The response headers arrived.
    Answered { status: u16, latency_us: u64 },
    /// The connection was refused or reset, or the response timed out.
    Unanswered,
    /// The client disconnected first. The time until then still counts, because otherwise a release
    /// that hangs would never be judged.
    Abandoned { latency_us: u64 },
}

impl Ending {
    /// What the attempt says about its release.
    pub fn outcome(self) -> Outcome {
        match self {
            Self::Answered { status, latency_us } => {
                Outcome { failed: status >= 500, latency_us: Some(latency_us) }
            }
            Self::Unanswered => Outcome { failed: true, latency_us: None },
            Self::Abandoned { latency_us } => {
                Outcome { failed: false, latency_us: Some(latency_us) }
            }
        }
    }
}

/// The counts of one release of one service.
#[derive(Debug, Default)]
pub struct ReleaseMeter(Mutex<Counted>);

#[derive(Debug, Default)]
struct Counted {
    total: Counts,
    recent: Recent,
    /// The time of the latest attempt, in seconds since 1970.
    latest: u64,
}

impl ReleaseMeter {
    /// Counts an attempt that ended in `second`. A tester's attempt counts only in the metrics.
    pub fn count(&self, second: u64, ending: Ending, is_tester: bool) {
        let mut counted = lock(&self.0);
        counted.latest = second;
        match ending {
            Ending::Answered { status, latency_us } => {
                counted.total.count_answer(status, latency_us)
            }
            Ending::Unanswered => counted.total.unanswered += 1,
            Ending::Abandoned { .. } => {}
        }
        if !is_tester {
            counted.recent.record(second, ending.outcome());
        }
    }

    /// Counts a response whose body was cut off. `fails_user` says that it had counted as a success
    /// of a user until now.
    pub fn broken(&self, fails_user: bool) {
        let mut counted = lock(&self.0);
        counted.total.broken += 1;
        if fails_user {
            counted.recent.record_late_failure(unix_second());
        }
    }

    /// Adds the outcome of a request for an asset.
    pub fn count_assets(&self, counts: AssetCounts) {
        lock(&self.0).total.assets.merge(counts);
    }

    /// Counts since the gateway started.
    pub fn total(&self) -> Counts {
        lock(&self.0).total.clone()
    }

    /// Totals of users' attempts within the last `window`, which covers at most five minutes.
    pub fn recent(&self, window: Millis) -> Totals {
        lock(&self.0).recent.totals(unix_second(), window.0 / 1000)
    }

    fn is_quiet_since(&self, second: u64) -> bool {
        lock(&self.0).latest < second
    }
}

/// All counts of one gateway.
#[derive(Debug, Default)]
pub struct Meters {
    releases: Mutex<BTreeMap<(ServiceKey, ReleaseId), Arc<ReleaseMeter>>>,
    /// Users' requests for which a service had no instance.
    unserved: Mutex<BTreeMap<ServiceKey, ReleaseMeter>>,
    refused: Mutex<BTreeMap<u16, u64>>,
    /// Number of retries, which are all attempts after a request's first.
    pub retries: AtomicU64,
    /// Open connections from clients.
    pub connections: AtomicUsize,
    /// Wakes the session when a fuse blows.
    pub fuse_blown: Arc<Notify>,
}

impl Meters {
    /// Returns the meter of a release. The same meter is returned while the release is in use, and
    /// for ten minutes after its last request.
    pub fn of(&self, service: &ServiceKey, release: &ReleaseId) -> Arc<ReleaseMeter> {
        Arc::clone(lock(&self.releases).entry((service.clone(), release.clone())).or_default())
    }

    /// Counts a response with `status` that the gateway generated itself.
    pub fn refused(&self, status: u16) {
        *lock(&self.refused).entry(status).or_default() += 1;
    }

    /// Counts a user's request for which `service` had no instance.
    pub fn unserved(&self, service: &ServiceKey) {
        let mut unserved = lock(&self.unserved);
        let meter = unserved.entry(service.clone()).or_default();
        meter.count(unix_second(), Ending::Unanswered, false);
    }

    /// Counts of the responses that the gateway generated itself, by HTTP status.
    pub fn refusals(&self) -> BTreeMap<u16, u64> {
        lock(&self.refused).clone()
    }

    /// Counts of every release since the gateway started.
    pub fn totals(&self) -> Vec<(ServiceKey, ReleaseId, Counts)> {
        lock(&self.releases)
            .iter()
            .map(|((s, r), meter)| (s.clone(), r.clone(), meter.total()))
            .collect()
    }

    /// The users' requests within [`RECENT_WINDOW`].
    pub fn recent(&self) -> Vec<RecentTraffic> {
        let mut recent = Vec::new();
        let mut add = |service: &ServiceKey, release: Option<&ReleaseId>, totals: Totals| {
            if totals.requests > 0 {
                recent.push(RecentTraffic {
                    service: service.clone(),
                    release: release.cloned(),
                    totals,
                });
            }
        };

        for ((service, release), meter) in lock(&self.releases).iter() {
            add(service, Some(release), meter.recent(RECENT_WINDOW));
        }
        for (service, meter) in lock(&self.unserved).iter() {
            add(service, None, meter.recent(RECENT_WINDOW));
        }
        recent
    }

    /// Forgets releases that are in no table and had no request for ten minutes.
    pub fn forget_unused(&self, now_second: u64) {
        let long_ago = now_second.saturating_sub(SECONDS_KEPT);
        lock(&self.unserved).retain(|_, meter| !meter.is_quiet_since(long_ago));
        lock(&self.releases)
            .retain(|_, meter| Arc::strong_count(meter) > 1 || !meter.is_quiet_since(long_ago));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn recent_traffic_leaves_out_older_requests_and_testers() {
        let meters = Meters::default();
        let service = "shop/prod/web".parse().unwrap();
        let release = "shop@1".parse().unwrap();
        let meter = meters.of(&service, &release);
        let now = unix_second();
        meter.count(now - 100, Ending::Unanswered, false);
        meter.count(now, Ending::Unanswered, true);
        assert_eq!(meters.recent(), []);
        meter.count(now, Ending::Answered { status: 404, latency_us: 1 }, false);
        meter.count(now, Ending::Answered { status: 500, latency_us: 1 }, false);
        let totals = &meters.recent()[0].totals;
        assert_eq!((totals.requests, totals.errors, meter.total().requests()), (2, 1, 4));
    }

    #[test]
    fn broken_bodies_and_requests_without_an_instance_are_errors() {
        let meters = Meters::default();
        let service = "shop/prod/web".parse().unwrap();
        let meter = meters.of(&service, &"shop@1".parse().unwrap());
        meter.count(unix_second(), Ending::Answered { status: 200, latency_us: 1 }, false);
        meter.broken(true);
        meters.unserved(&service);

        let figures =
            |one: RecentTraffic| (one.release.is_some(), one.totals.requests, one.totals.errors);
        let recent: Vec<_> = meters.recent().into_iter().map(figures).collect();
        assert_eq!(recent, [(true, 1, 1), (false, 1, 1)]);
    }

    #[test]
    fn release_is_forgotten_when_unused_and_quiet() {
        let meters = Meters::default();
        let service = "shop/prod/web".parse().unwrap();
        let release = "shop@1".parse().unwrap();
        let meter = meters.of(&service, &release);
        meter.count(1000, Ending::Unanswered, false);
        meters.forget_unused(9000);
        assert_eq!(meters.totals().len(), 1);
        drop(meter);
        meters.forget_unused(1500);
        assert_eq!(meters.totals().len(), 1);
        meters.forget_unused(9000);
        assert!(meters.totals().is_empty());
    }
}

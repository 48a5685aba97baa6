//! Request counts by release: totals for the metrics, and the last few minutes for the servers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use swell_analysis::{
    Class, Coverage, Ending, Familiarity, Observation, Profile, Quota, Recent, Route, Source,
    Sources, Totals,
};
use swell_system::clock::unix_ms;
use swell_values::{ids::ReleaseId, service::ServiceKey, units::Millis};
use swell_wire::{
    history::{TRAFFIC_PERIOD, TrafficPeriod},
    routing::{
        measurement::{AssetCounts, Counts},
        traffic::{RECENT_WINDOW, RecentTraffic},
    },
};
use tokio::sync::Notify;

use super::backlog::Backlog;

/// How long the counts of a release are kept after its last request, once it has left the table.
const SECONDS_KEPT: u64 = 600;

/// Seconds since 1970-01-01T00:00:00Z by this machine's clock.
pub fn unix_second() -> u64 {
    unix_ms() / 1000
}

/// One attempt at an instance, as the metrics count it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// The response headers arrived.
    Answered { status: u16, latency_us: u64 },
    /// The connection was refused or reset, or the response timed out.
    Unanswered,
}

/// The counts of one release of one service.
#[derive(Debug, Default)]
pub struct ReleaseMeter(Mutex<Counted>);

#[derive(Debug, Default)]
struct Counted {
    total: Counts,
    recent: Recent,
    coverage: Coverage,
    /// Users' exchanges since the last period of the history ended.
    period: Totals,
    /// Users' exchanges since the gateway started, by class.
    outcomes: [u64; 3],
    profile: Profile,
    /// The requests for assets, without the misses that exceed the weight of their address.
    judged_assets: AssetCounts,
    asset_misses: Quota,
    /// The time of the latest attempt, in seconds since 1970.
    latest: u64,
}

impl Counted {
    fn count_attempt(&mut self, second: u64, attempt: Option<Attempt>) {
        self.latest = second;
        match attempt {
            Some(Attempt::Answered { status, latency_us }) => {
                self.total.count_answer(status, latency_us)
            }
            Some(Attempt::Unanswered) => self.total.unanswered += 1,
            None => {}
        }
    }
}

impl ReleaseMeter {
    /// Counts a user's exchange in `second`. Its attempt comes along, to take the lock only once.
    pub fn count(
        &self,
        second: u64,
        attempt: Option<Attempt>,
        seen: &Observation<'_>,
    ) -> Familiarity {
        let mut counted = self.0.lock();
        counted.count_attempt(second, attempt);
        let familiarity = counted.profile.learn(seen, second);
        let class = familiarity.class_of(seen.ending);
        counted.outcomes[class as usize] += 1;
        counted.period.count(seen, class);
        counted.recent.record(second, seen, &familiarity);
        if !familiarity.is_stray {
            let route = familiarity.route.unwrap_or(seen.shape);
            counted.coverage.record(second, &route, class == Class::Failed);
        }
        familiarity
    }

    /// Counts an attempt only in the metrics, such as a retry or a tester's request.
    pub fn count_attempt(&self, attempt: Attempt) {
        self.0.lock().count_attempt(unix_second(), Some(attempt));
    }

    /// Notes that a retry has answered a request which failed at this release.
    pub fn count_saved(&self) {
        self.0.lock().recent.record_saved(unix_second());
    }

    /// Counts in the metrics a response whose body was cut off.
    pub fn count_broken(&self) {
        self.0.lock().total.broken += 1;
    }

    /// Updates the release's profile with an exchange that has already been counted.
    pub fn learn(&self, seen: &Observation<'_>) {
        self.0.lock().profile.learn(seen, unix_second());
    }

    /// See [`Profile::familiarity`].
    pub fn familiarity(&self, seen: &Observation<'_>) -> Familiarity {
        self.0.lock().profile.familiarity(seen)
    }

    /// See [`Profile::note_wait`].
    pub fn note_wait(&self, shape: &Route, wait_us: u64) {
        self.0.lock().profile.note_wait(shape, wait_us, unix_second());
    }

    /// See [`Profile::is_hung`].
    pub fn is_hung(&self, shape: &Route, wait_us: u64) -> bool {
        self.0.lock().profile.is_hung(shape, wait_us, unix_second())
    }

    /// The numbers of served, unusual and failed exchanges since the gateway started.
    pub fn outcomes(&self) -> [u64; 3] {
        self.0.lock().outcomes
    }

    /// Adds the outcome of a request for an asset.
    pub fn count_assets(&self, counts: AssetCounts, source: Source) {
        let mut counted = self.0.lock();
        counted.total.assets.merge(counts);

        let is_bounded = counts.served == 0 && counted.profile.has_many_sources();
        if !is_bounded || counted.asset_misses.admit(source, Class::Unusual) {
            counted.judged_assets.merge(counts);
        }
    }

    /// The requests for assets that count for the judge, since the gateway started.
    pub fn judged_assets(&self) -> AssetCounts {
        self.0.lock().judged_assets
    }

    /// See [`Profile::main_clients`].
    pub fn main_clients(&self) -> Sources {
        self.0.lock().profile.main_clients()
    }

    /// See [`Profile::stands_for_users`].
    pub fn stands_for_users(&self, source: Source) -> bool {
        self.0.lock().profile.stands_for_users(source)
    }

    /// See [`Profile::has_many_sources`].
    pub fn has_many_sources(&self) -> bool {
        self.0.lock().profile.has_many_sources()
    }

    /// Counts since the gateway started.
    pub fn total(&self) -> Counts {
        self.0.lock().total.clone()
    }

    /// Totals of users' requests within the last `window`, which covers at most five minutes.
    pub fn recent(&self, window: Millis) -> Totals {
        self.0.lock().recent.totals(unix_second(), window.0 / 1000)
    }

    /// What the servers are told of the last minute. None without requests. `other` is the meter of
    /// the release that this one is compared with.
    fn report(
        &self,
        service: &ServiceKey,
        release: Option<&ReleaseId>,
        other: Option<&Self>,
    ) -> Option<RecentTraffic> {
        let totals = self.recent(RECENT_WINDOW);
        if totals == Totals::default() {
            return None;
        }
        let other = other.map(|other| other.0.lock().coverage.clone());
        let counted = self.0.lock();
        Some(RecentTraffic {
            service: service.clone(),
            release: release.cloned(),
            totals,
            timeline: counted.recent.timeline(unix_second()),
            has_users: counted.profile.has_many_sources() && counted.coverage.is_varied(),
            serves_what_failed: other.and_then(|other| counted.coverage.serves_what_failed(&other)),
        })
    }

    fn is_quiet_since(&self, second: u64) -> bool {
        self.0.lock().latest < second
    }
}

type ReleaseMeters = BTreeMap<(ServiceKey, ReleaseId), Arc<ReleaseMeter>>;

/// The meter of the most recently used other release of the service in `key`.
fn latest_other<'m>(
    meters: &'m ReleaseMeters,
    key: &(ServiceKey, ReleaseId),
) -> Option<&'m ReleaseMeter> {
    let older = meters.range(..key).rev().take_while(|(other, _)| other.0 == key.0);
    let newer = meters.range(key..).take_while(|(other, _)| other.0 == key.0);
    let others = older.chain(newer).filter(|(other, _)| *other != key);
    others.map(|(_, meter)| &**meter).max_by_key(|meter| meter.0.lock().latest)
}

/// All counts of one gateway.
#[derive(Debug, Default)]
pub struct Meters {
    releases: Mutex<ReleaseMeters>,
    /// Users' requests for which a service had no instance.
    unserved: Mutex<BTreeMap<ServiceKey, ReleaseMeter>>,
    refused: Mutex<BTreeMap<u16, u64>>,
    backlog: Mutex<Backlog>,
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
    ///
    /// A new meter inherits the profile of the service's most recently used release, since a
    /// release that is broken from its start could not learn what is normal.
    pub fn of(&self, service: &ServiceKey, release: &ReleaseId) -> Arc<ReleaseMeter> {
        let mut releases = self.releases.lock();
        let key = (service.clone(), release.clone());
        if let Some(meter) = releases.get(&key) {
            return Arc::clone(meter);
        }

        let latest = latest_other(&releases, &key);
        let profile = latest.map(|meter| meter.0.lock().profile.clone()).unwrap_or_default();

        let meter = Arc::new(ReleaseMeter(Mutex::new(Counted { profile, ..Counted::default() })));
        releases.insert(key, Arc::clone(&meter));
        meter
    }

    /// Counts a response with `status` that the gateway generated itself.
    pub fn refused(&self, status: u16) {
        *self.refused.lock().entry(status).or_default() += 1;
    }

    /// Counts a user's request for which `service` had no instance.
    pub fn unserved(&self, service: &ServiceKey) {
        let mut unserved = self.unserved.lock();
        let meter = unserved.entry(service.clone()).or_default();
        meter.count(unix_second(), None, &Observation::of(Ending::Unanswered, None));
    }

    /// Counts of the responses that the gateway generated itself, by HTTP status.
    pub fn refusals(&self) -> BTreeMap<u16, u64> {
        self.refused.lock().clone()
    }

    /// The meter of every release.
    pub fn all(&self) -> Vec<(ServiceKey, ReleaseId, Arc<ReleaseMeter>)> {
        self.releases
            .lock()
            .iter()
            .map(|((s, r), meter)| (s.clone(), r.clone(), Arc::clone(meter)))
            .collect()
    }

    /// The users' requests within [`RECENT_WINDOW`].
    pub fn recent(&self) -> Vec<RecentTraffic> {
        let mut recent = Vec::new();
        let releases = self.releases.lock();
        for (key @ (service, release), meter) in releases.iter() {
            recent.extend(meter.report(service, Some(release), latest_other(&releases, key)));
        }
        drop(releases);
        for (service, meter) in self.unserved.lock().iter() {
            recent.extend(meter.report(service, None, None));
        }
        recent
    }

    /// Ends a period of the history at each multiple of its length on the wall clock. Never
    /// returns.
    pub async fn keep_ending_periods(&self) {
        loop {
            // Skip a boundary that is very near, because a timer may wake just before its own.
            let margin = TRAFFIC_PERIOD.0 / 10;
            let left = TRAFFIC_PERIOD.0 + margin - (unix_ms() + margin) % TRAFFIC_PERIOD.0;
            tokio::time::sleep(Duration::from_millis(left)).await;
            self.end_period();
        }
    }

    /// Moves the counts since the last call to the backlog.
    fn end_period(&self) {
        let mut services: BTreeMap<ServiceKey, Totals> = BTreeMap::new();
        let mut take = |service: &ServiceKey, meter: &ReleaseMeter| {
            let totals = std::mem::take(&mut meter.0.lock().period);
            if totals != Totals::default() {
                services.entry(service.clone()).or_default().add(&totals);
            }
        };
        for ((service, _), meter) in self.releases.lock().iter() {
            take(service, meter);
        }
        for (service, meter) in self.unserved.lock().iter() {
            take(service, meter);
        }
        self.backlog.lock().push(Instant::now(), services.into_iter().collect());
    }

    /// Removes the newest period that no server has received, and returns its parts.
    pub fn take_period(&self) -> Option<Vec<TrafficPeriod>> {
        self.backlog.lock().take_newest(Instant::now())
    }

    /// Forgets releases that are in no table and had no request for ten minutes.
    pub fn forget_unused(&self, now_second: u64) {
        let long_ago = now_second.saturating_sub(SECONDS_KEPT);
        self.unserved.lock().retain(|_, meter| !meter.is_quiet_since(long_ago));
        self.releases
            .lock()
            .retain(|_, meter| Arc::strong_count(meter) > 1 || !meter.is_quiet_since(long_ago));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn answer(meter: &ReleaseMeter, second: u64, status: u16) {
        let attempt = Attempt::Answered { status, latency_us: 1 };
        meter.count(second, Some(attempt), &Observation::of(Ending::Status(status), Some(1)));
    }

    #[test]
    fn recent_traffic_leaves_out_older_requests_and_testers() {
        let meters = Meters::default();
        let service = "shop/prod/web".parse().unwrap();
        let release = "shop@1".parse().unwrap();
        let meter = meters.of(&service, &release);
        let now = unix_second();
        answer(&meter, now - 100, 500);
        meter.count_attempt(Attempt::Unanswered);
        assert_eq!(meters.recent(), []);
        answer(&meter, now, 404);
        answer(&meter, now, 500);
        let totals = &meters.recent()[0].totals;
        assert_eq!(totals.requests, 2);
        assert_eq!(totals.errors, 1);
        assert_eq!(meter.total().requests(), 4);
    }

    #[test]
    fn broken_bodies_and_requests_without_an_instance_are_errors() {
        let meters = Meters::default();
        let service = "shop/prod/web".parse().unwrap();
        let meter = meters.of(&service, &"shop@1".parse().unwrap());
        meter.count(unix_second(), None, &Observation::of(Ending::BrokenBody, None));
        meters.unserved(&service);

        let figures =
            |one: RecentTraffic| (one.release.is_some(), one.totals.requests, one.totals.errors);
        let recent: Vec<_> = meters.recent().into_iter().map(figures).collect();
        assert_eq!(recent, [(true, 1, 1), (false, 1, 1)]);

        meters.end_period();
        let (_, totals) = meters.take_period().unwrap().remove(0).services.remove(0);
        assert_eq!(totals.requests, 2);
        assert_eq!(totals.errors, 2);
        meters.end_period();
        assert_eq!(meters.take_period().unwrap()[0].services, []);
    }

    #[test]
    fn stranger_who_invents_assets_counts_once_for_the_judge() {
        let missing = AssetCounts { missing: 1, ..AssetCounts::default() };
        let meter = ReleaseMeter::default();
        for source in (0..20).map(Source) {
            meter.count(
                0,
                None,
                &Observation { source, ..Observation::of(Ending::Status(200), None) },
            );
        }

        (0..100).for_each(|_| meter.count_assets(missing, Source(255)));
        (0..20).for_each(|user| meter.count_assets(missing, Source(user)));
        assert_eq!(meter.judged_assets().missing, 21);
        assert_eq!(meter.total().assets.missing, 120);
    }

    #[test]
    fn release_is_forgotten_when_unused_and_quiet() {
        let meters = Meters::default();
        let service = "shop/prod/web".parse().unwrap();
        let release = "shop@1".parse().unwrap();
        let meter = meters.of(&service, &release);
        answer(&meter, 1000, 500);
        meters.forget_unused(9000);
        assert_eq!(meters.all().len(), 1);
        drop(meter);
        meters.forget_unused(1500);
        assert_eq!(meters.all().len(), 1);
        meters.forget_unused(9000);
        assert!(meters.all().is_empty());
    }
}

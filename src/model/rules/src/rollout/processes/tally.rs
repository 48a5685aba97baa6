//! Adds up what each service has done over all bakes of a rollout, in spans of a few seconds. The
//! time between two bakes is left out, because the gateways count no requests then.

use std::collections::BTreeMap;

use swell_analysis::{Arm, Route};
use swell_values::{ids::ServiceName, units::Millis};
use swell_wire::{
    processes::{ServiceProcesses, ServiceWork, Work},
    routing::traffic::TrialTraffic,
};

/// The most spans of a service. Beyond that, neighbors are joined.
const SPANS_MAX: usize = 96;

/// The most errors, routes or clients in a span.
const KEYS_MAX: usize = 512;

/// Counts by some key.
type Counts<K> = BTreeMap<K, u64>;

/// The requests of one service at the changed targets. Those that the judge of traffic ignores are
/// included, except by route.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Requests {
    pub new: u64,
    pub old: u64,
    /// The new release's requests that failed.
    pub failed: u64,
    /// The new release's requests by route.
    pub routes: Counts<Route>,
    /// The same by client. See `Report::new_requests_by_client`.
    pub clients: Counts<Option<u64>>,
}

impl Requests {
    /// Counts the requests of each service since the start of the bake.
    pub fn by_service(traffic: &TrialTraffic) -> BTreeMap<ServiceName, Self> {
        let mut services: BTreeMap<ServiceName, Self> = BTreeMap::new();
        for ((service, _), report) in &traffic.reports {
            services.entry(service.clone()).or_default().add(&Self {
                new: report.all_requests(Arm::New),
                old: report.all_requests(Arm::Paired),
                failed: report.all_new_failures(),
                routes: report.routes().map(|(route, one)| (*route, one.new.requests)).collect(),
                clients: report.new_requests_by_client(),
            });
        }
        services
    }

    fn add(&mut self, more: &Self) {
        self.new = self.new.saturating_add(more.new);
        self.old = self.old.saturating_add(more.old);
        self.failed = self.failed.saturating_add(more.failed);
        add_counts(&mut self.routes, &more.routes);
        add_counts(&mut self.clients, &more.clients);
    }

    /// The requests that were added to `earlier`.
    pub(super) fn since(&self, earlier: &Self) -> Self {
        Self {
            new: self.new.saturating_sub(earlier.new),
            old: self.old.saturating_sub(earlier.old),
            failed: self.failed.saturating_sub(earlier.failed),
            routes: counts_since(&self.routes, &earlier.routes),
            clients: counts_since(&self.clients, &earlier.clients),
        }
    }
}

/// What one service has done in some time, on the targets that were asked.
#[derive(Debug, Clone, Default)]
pub(super) struct Span {
    pub length: Millis,
    pub new: Work,
    pub old: Work,
    /// The new release's errors by their origin, which stays when an agent merges their kinds.
    pub errors: Counts<u64>,
    pub requests: Requests,
}

impl Span {
    /// What one target has done between two reports. Empty if its agent does not measure work.
    pub fn between(before: &ServiceProcesses, after: &ServiceProcesses) -> Self {
        let done = |before: Option<ServiceWork>, after: Option<ServiceWork>| {
            Some(after?.total.since(before?.total))
        };
        let new = done(before.new_work, after.new_work);
        let errors = new.map(|_| counts_since(&errors_of(after), &errors_of(before)));
        Self {
            new: new.unwrap_or_default(),
            old: done(before.old_work, after.old_work).unwrap_or_default(),
            errors: errors.unwrap_or_default(),
            ..Self::default()
        }
    }

    pub fn sum<'a>(spans: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        for span in spans {
            sum.add(span);
        }
        sum
    }

    pub fn add(&mut self, more: &Self) {
        self.length.0 = self.length.0.saturating_add(more.length.0);
        self.new.add(more.new);
        self.old.add(more.old);
        add_counts(&mut self.errors, &more.errors);
        self.requests.add(&more.requests);
    }

    /// Whether both releases ran.
    pub fn has_both(&self) -> bool {
        self.new.time > Millis(0) && self.old.time > Millis(0)
    }
}

/// What is known of one service.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The old release's work on each target, as first reported. Nearly all of its recent part is
    /// from before the new release ran.
    pub before: BTreeMap<u32, ServiceWork>,
    /// Oldest first.
    pub spans: Vec<Span>,
}

impl Tally {
    /// Adds `more` to the last span, or begins the next one if the last has reached `length`.
    pub fn add(&mut self, more: Span, length: Millis) {
        let previous = self.spans.iter().rev().nth(1).map_or(Millis(0), |span| span.length);
        // Once spans have been joined, the next ones are about as long as those.
        let length = length.max(Millis(previous.0 / 4 * 3));
        match self.spans.last_mut() {
            Some(last) if last.length < length => last.add(&more),
            _ => self.spans.push(more),
        }
        if self.spans.len() > SPANS_MAX {
            self.spans = self.spans.chunks(2).map(Span::sum).collect();
        }
    }

    /// The lines that the old release would print in `time`, at the rate of before the rollout.
    ///
    /// Each target's report begins with its own first line. A worker that got few jobs would seem
    /// busy for a short time, so the longest of these times counts for all.
    pub fn usual_lines(&self, time: Millis) -> f64 {
        let printing = self.before.values().filter(|work| work.recent.lines > 0);
        let Some(longest) = printing.map(|work| work.recent.time).max() else { return 0.0 };
        let all_time = longest.0 as f64 * self.before.len() as f64;
        self.work_before().lines as f64 * time.0 as f64 / all_time.max(1.0)
    }

    /// The old release's recent work on all targets, before the rollout.
    pub fn work_before(&self) -> Work {
        let mut sum = Work::default();
        for work in self.before.values() {
            sum.add(work.recent);
        }
        sum
    }
}

/// The sum of the lengths of `spans`.
pub(super) fn length_of(spans: &[Span]) -> Millis {
    Millis(spans.iter().map(|span| span.length.0).sum())
}

/// The last of `spans` that make up at least `thirds` thirds of them.
pub(super) fn last_thirds(spans: &[Span], thirds: usize) -> &[Span] {
    &spans[spans.len() - (spans.len() * thirds).div_ceil(3)..]
}

fn errors_of(processes: &ServiceProcesses) -> Counts<u64> {
    let mut counts = Counts::new();
    for error in processes.new_errors.iter().flatten() {
        let count: &mut u64 = counts.entry(error.kind.origin).or_default();
        *count = count.saturating_add(error.count);
    }
    counts
}

fn add_counts<K: Ord + Copy>(counts: &mut Counts<K>, more: &Counts<K>) {
    for (key, more) in more {
        if counts.len() < KEYS_MAX || counts.contains_key(key) {
            let count = counts.entry(*key).or_default();
            *count = count.saturating_add(*more);
        }
    }
}

fn counts_since<K: Ord + Copy>(counts: &Counts<K>, earlier: &Counts<K>) -> Counts<K> {
    let added = |(key, count): (&K, &u64)| {
        let added = count.saturating_sub(earlier.get(key).copied().unwrap_or(0));
        (added > 0).then_some((*key, added))
    };
    counts.iter().filter_map(added).collect()
}

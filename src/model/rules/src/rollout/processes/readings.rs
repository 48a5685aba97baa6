//! What the leader has gathered about processes during a rollout's bakes. A new leader starts
//! without it, and so does a rollout that is resumed.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{gate::Gate, rollout::Rollout};
use swell_values::{ids::ServiceName, units::Millis};
use swell_wire::processes::{ProcessReports, ServiceProcesses};

use super::{
    sample::Sample,
    tally::{Requests, Span, Tally},
};

/// Number of points that are taken within the duration of a bake.
const POINTS_PER_BAKE: u64 = 30;

/// Resources are judged from this long before the end of a bake, so that the result comes in time.
const JUDGED_BEFORE_END: Millis = Millis(1500);

/// A shorter time says too little about resources.
const WINDOW_MIN: Millis = Millis::from_secs(10);

/// The length of a span of a [`Tally`]. Agents and gateways report up to a second apart.
const SPAN: Millis = Millis::from_secs(3);

/// The most services that are tallied, and the most targets in the time before of each.
const TALLIES_MAX: usize = 64;

/// A symptom must last for two thirds of a bake, within these limits. The troubles of a start, such
/// as retries, are usually over by then.
const LASTING_MIN: Millis = Millis::from_secs(2);
const LASTING_MAX: Millis = Millis::from_secs(40);

/// The reports at one time of a bake.
#[derive(Debug, Clone, Default)]
pub(super) struct Point {
    pub elapsed: Millis,
    pub reports: ProcessReports,
    pub requests: BTreeMap<ServiceName, Requests>,
}

impl Point {
    pub fn processes(&self, target: u32, service: &ServiceName) -> Option<&ServiceProcesses> {
        self.reports.get(&target)?.services.get(service)
    }

    pub fn requests(&self, service: &ServiceName) -> Requests {
        self.requests.get(service).cloned().unwrap_or_default()
    }

    /// What `service` has done since `earlier`, on the targets that reported both times.
    fn since(&self, earlier: &Self, service: &ServiceName) -> Span {
        let length = Millis(self.elapsed.0.saturating_sub(earlier.elapsed.0));
        let mut span = Span { length, ..Span::default() };
        for target in self.reports.keys() {
            if let Some(before) = earlier.processes(*target, service)
                && let Some(after) = self.processes(*target, service)
            {
                span.add(&Span::between(before, after));
            }
        }
        if let Some(before) = earlier.requests.get(service) {
            span.requests = self.requests(service).since(before);
        }
        span
    }

    /// This point with only what the signals of resources need.
    fn with_usage_only(&self) -> Self {
        let mut point = self.clone();
        for processes in point.reports.values_mut().flat_map(|one| one.services.values_mut()) {
            *processes = ServiceProcesses {
                old_usage: std::mem::take(&mut processes.old_usage),
                new_usage: std::mem::take(&mut processes.new_usage),
                ..ServiceProcesses::default()
            };
        }
        for requests in point.requests.values_mut() {
            *requests = Requests { new: requests.new, old: requests.old, ..Requests::default() };
        }
        point
    }
}

/// The newest reports, the use of resources during the last two thirds of a bake's duration, and
/// the work and errors of all bakes.
#[derive(Debug, Default)]
pub struct ProcessReadings {
    latest: Point,
    window: Vec<Point>,
    tallies: BTreeMap<ServiceName, Tally>,
}

impl ProcessReadings {
    /// Forgets what holds for one bake only.
    pub fn begin_bake(&mut self) {
        self.latest = Point::default();
        self.window.clear();
    }

    /// Adds what was reported after `elapsed` of a bake that lasts `duration`.
    pub fn add(
        &mut self,
        elapsed: Millis,
        duration: Millis,
        reports: ProcessReports,
        requests: BTreeMap<ServiceName, Requests>,
    ) {
        let earlier = std::mem::replace(&mut self.latest, Point { elapsed, reports, requests });
        self.count_since(&earlier, SPAN.min(Millis(duration.0 / 10)));

        let since = |point: &Point| elapsed.0.saturating_sub(point.elapsed.0);
        let is_due =
            self.window.last().is_none_or(|last| since(last) > duration.0 / POINTS_PER_BAKE);
        if !is_due || self.latest.reports.is_empty() {
            return;
        }

        self.window.retain(|point| since(point) <= duration.0 / 3 * 2);
        self.window.push(self.latest.with_usage_only());
    }

    fn count_since(&mut self, earlier: &Point, span_length: Millis) {
        for service in Vec::from_iter(self.services().into_iter().cloned()) {
            if self.tallies.len() >= TALLIES_MAX && !self.tallies.contains_key(&service) {
                continue;
            }
            let tally = self.tallies.entry(service.clone()).or_default();
            for target in self.latest.reports.keys() {
                let work = self.latest.processes(*target, &service).and_then(|one| one.old_work);
                if let Some(work) = work
                    && tally.before.len() < TALLIES_MAX
                {
                    tally.before.entry(*target).or_insert(work);
                }
            }
            if !earlier.reports.is_empty() {
                tally.add(self.latest.since(earlier, &service), span_length);
            }
        }
    }

    /// The time that the window covers.
    fn seen(&self) -> Millis {
        let first = self.window.first().unwrap_or(&self.latest);
        Millis(self.latest.elapsed.0.saturating_sub(first.elapsed.0))
    }

    pub(super) fn services(&self) -> BTreeSet<&ServiceName> {
        self.latest.reports.values().flat_map(|report| report.services.keys()).collect()
    }
}

/// The input of a signal.
pub(super) struct Bake<'a> {
    pub duration: Millis,
    /// Whether no other bake follows.
    pub is_last: bool,
    /// Whether gateways may have requests that a new leader has not learned of yet.
    pub awaits_requests: bool,
    pub sample: &'a Sample,
    pub latest: &'a Point,
    readings: &'a ProcessReadings,
}

impl<'a> Bake<'a> {
    pub fn new(rollout: &Rollout, sample: &'a Sample, readings: &'a ProcessReadings) -> Self {
        let waves = rollout.plan.waves.iter().skip(rollout.wave as usize);
        let mut later = waves.flat_map(|wave| &wave.steps).skip(rollout.step as usize + 1);
        Self {
            duration: rollout.step_duration(),
            is_last: later.all(|step| step.gate != Gate::Bake),
            awaits_requests: rollout.settings.unsplit.is_none()
                && readings.latest.requests.is_empty()
                && readings.seen() < WINDOW_MIN.min(Millis(rollout.step_duration().0 / 2)),
            sample,
            latest: &readings.latest,
            readings,
        }
    }

    /// What `service` has done in all bakes.
    pub fn tally(&self, service: &ServiceName) -> Option<&'a Tally> {
        self.readings.tallies.get(service)
    }

    /// How long a symptom of errors or of work must last.
    pub fn lasting(&self) -> Millis {
        Millis(self.duration.0 / 3 * 2).clamp(LASTING_MIN, LASTING_MAX)
    }

    /// Whether the bake's time is nearly over.
    pub fn is_ending(&self) -> bool {
        self.latest.elapsed.0 + JUDGED_BEFORE_END.0 >= self.duration.0
    }

    /// Evenly spaced points from the start of the window to its end. None before the bake ends, or
    /// if too little of it was seen.
    pub fn final_points<const COUNT: usize>(&self) -> Option<[&'a Point; COUNT]> {
        let window = &self.readings.window;
        (self.is_ending() && self.readings.seen() >= WINDOW_MIN)
            .then(|| std::array::from_fn(|place| &window[place * (window.len() - 1) / (COUNT - 1)]))
    }
}

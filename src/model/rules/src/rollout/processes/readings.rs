//! What the leader has gathered about processes during one bake. A new leader starts without it.

use std::collections::{BTreeMap, BTreeSet};

use swell_analysis::Arm;
use swell_records::{gate::Gate, rollout::Rollout};
use swell_values::{ids::ServiceName, units::Millis};
use swell_wire::{
    processes::{ProcessReports, ServiceProcesses},
    routing::traffic::TrialTraffic,
};

use super::sample::Sample;

/// Number of points that are taken within the duration of a bake.
const POINTS_PER_BAKE: u64 = 30;

/// Resources are judged from this long before the end of a bake, so that the result comes in time.
const JUDGED_BEFORE_END: Millis = Millis(1500);

/// A shorter time says too little about resources.
const WINDOW_MIN: Millis = Millis::from_secs(10);

/// The requests of one service at the changed targets, since the start of the bake.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Requests {
    pub new: u64,
    pub old: u64,
}

impl Requests {
    /// Counts the requests of each service, including those that the judge of traffic ignores.
    pub fn by_service(traffic: &TrialTraffic) -> BTreeMap<ServiceName, Self> {
        let mut services: BTreeMap<ServiceName, Self> = BTreeMap::new();
        for ((service, _), report) in &traffic.reports {
            let sum = services.entry(service.clone()).or_default();
            sum.new = sum.new.saturating_add(report.all_requests(Arm::New));
            sum.old = sum.old.saturating_add(report.all_requests(Arm::Paired));
        }
        services
    }
}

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
        self.requests.get(service).copied().unwrap_or_default()
    }
}

/// The newest reports, and the use of resources during the last two thirds of a bake's duration.
#[derive(Debug, Default)]
pub struct ProcessReadings {
    latest: Point,
    window: Vec<Point>,
}

impl ProcessReadings {
    /// Adds what was reported after `elapsed` of a bake that lasts `duration`.
    pub fn add(
        &mut self,
        elapsed: Millis,
        duration: Millis,
        reports: ProcessReports,
        requests: BTreeMap<ServiceName, Requests>,
    ) {
        self.latest = Point { elapsed, reports, requests };
        let since = |point: &Point| elapsed.0.saturating_sub(point.elapsed.0);
        let is_due =
            self.window.last().is_none_or(|last| since(last) > duration.0 / POINTS_PER_BAKE);
        if !is_due || self.latest.reports.is_empty() {
            return;
        }

        let mut point = self.latest.clone();
        for processes in point.reports.values_mut().flat_map(|one| one.services.values_mut()) {
            processes.old_errors = None;
            processes.new_errors = None;
        }
        self.window.retain(|point| since(point) <= duration.0 / 3 * 2);
        self.window.push(point);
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

    /// Evenly spaced points from the start of the window to its end. None before the bake ends, or
    /// if too little of it was seen.
    pub fn final_points<const COUNT: usize>(&self) -> Option<[&'a Point; COUNT]> {
        let window = &self.readings.window;
        let is_ending = self.latest.elapsed.0 + JUDGED_BEFORE_END.0 >= self.duration.0;
        (is_ending && self.readings.seen() >= WINDOW_MIN)
            .then(|| std::array::from_fn(|place| &window[place * (window.len() - 1) / (COUNT - 1)]))
    }
}

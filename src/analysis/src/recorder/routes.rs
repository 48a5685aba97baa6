//! Records each route by itself, and bounds the weight of an address on it.

use std::collections::{BTreeMap, VecDeque};

use super::sample::{Quotas, Sample};
use crate::{
    bounded::Bounded,
    ending::{Class, Ending},
    limits::Limits,
    observation::Observation,
    profile::KNOWN_MAX,
    report::Typical,
    report::routes::{RouteReport, Routes},
    route::Route,
    split::Side,
};

/// The most exchanges that wait for their route to become known.
const EARLY_MAX: usize = 1024;

/// The routes of one bake.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RouteRecorders {
    by_route: BTreeMap<Route, RouteRecorder>,
    regulars: RouteRecorder,
    main_clients: RouteRecorder,
    /// The latest exchanges without a route, each with its request id if it failed. A rare route
    /// may fail in the new release before the old one has served it.
    early: VecDeque<(Sample<'static>, String)>,
    /// The second in which a route last gave way to another.
    replaced_at: u32,
}

impl RouteRecorders {
    pub(super) fn record(&mut self, route: &Route, sample: &Sample<'_>, limits: Limits) {
        if sample.seen.is_identified {
            self.regulars.record(sample, limits);
        }
        if let Some(recorder) = self.by_route.get_mut(route) {
            return recorder.record(sample, limits);
        }
        if self.make_room(sample.second) {
            let mut recorder = self.replay(route, limits);
            recorder.record(sample, limits);
            self.by_route.insert(*route, recorder);
        }
    }

    /// Records an exchange without a bound on its address.
    pub(super) fn record_main_client(&mut self, sample: &Sample<'_>, limits: Limits) {
        self.main_clients.record(&Sample { source: None, ..*sample }, limits);
    }

    /// Keeps an exchange in case its path turns out to be a route.
    pub(super) fn postpone(&mut self, sample: &Sample<'_>) {
        let Sample { user, side, second, source, .. } = *sample;
        let Observation { ending, latency_us, shape, is_late, request_id, .. } = sample.seen;
        let class = ending.class();
        if class != Class::Failed && !ending.is_success() {
            return;
        }

        if self.early.len() == EARLY_MAX {
            self.early.pop_front();
        }
        let seen = Observation { shape, is_late, ..Observation::of(ending, latency_us) };
        let id = if class == Class::Failed { request_id } else { "" };
        self.early.push_back((Sample { seen, class, user, side, second, source }, id.to_owned()));
    }

    pub(super) fn next_round(&mut self) {
        for recorder in
            self.by_route.values_mut().chain([&mut self.regulars, &mut self.main_clients])
        {
            recorder.report.marks = Bounded::default();
        }
    }

    pub(super) fn routes(&self) -> Routes {
        Routes::select(self.by_route.iter().map(|(route, recorder)| (route, &recorder.report)))
    }

    pub(super) fn regulars(&self) -> RouteReport {
        self.regulars.report.clone()
    }

    pub(super) fn main_clients(&self) -> RouteReport {
        self.main_clients.report.clone()
    }

    fn replay(&self, route: &Route, limits: Limits) -> RouteRecorder {
        let mut recorder = RouteRecorder::default();
        for (early, id) in self.early.iter().filter(|(early, _)| early.seen.shape == *route) {
            let mut sample: Sample<'_> = *early;
            sample.seen.request_id = id;
            recorder.record(&sample, limits);
        }
        recorder
    }

    /// If the table is full, drops the route with the lowest priority, at most once a second.
    fn make_room(&mut self, second: u32) -> bool {
        if self.by_route.len() < KNOWN_MAX {
            return true;
        }
        if std::mem::replace(&mut self.replaced_at, second) == second {
            return false;
        }
        let last = self.by_route.iter().min_by_key(|(_, recorder)| recorder.report.priority());
        let Some((&route, _)) = last else { return false };
        self.by_route.remove(&route);
        true
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct RouteRecorder {
    report: RouteReport,
    quotas: Quotas,
    /// The threshold for a slow request, from the control's 90th percentile.
    slow_us: Option<u64>,
    /// The number of the control's latencies.
    timed: u64,
}

impl RouteRecorder {
    fn record(&mut self, sample: &Sample<'_>, limits: Limits) {
        let Some(side) = sample.side else { return };
        let mut seen = sample.seen;
        if !seen.ending.is_success() && seen.ending != Ending::Abandoned {
            seen.latency_us = None;
        }

        let report = &mut self.report;
        let (totals, users) = match side {
            Side::New => (&mut report.new, &mut report.new_users),
            Side::Control => (&mut report.old, &mut report.control_users),
        };
        let is_slow = self.slow_us.is_some() && seen.latency_us > self.slow_us;
        let is_failed = sample.class == Class::Failed;
        if (is_slow || is_failed) && !self.quotas.admit(sample, is_slow) {
            return totals.ignore(&seen, sample.class);
        }

        totals.count(&seen, sample.class);
        report.slow += u64::from(is_slow);
        if let Some(latency_us) = seen.latency_us {
            users.add(sample.sampled_user(), Typical::of(latency_us));
        }
        if is_failed {
            report.marks.add(sample.user, sample.mark());
        }

        if seen.ending.is_refusal() && side == Side::New {
            report.refusals.new.record(seen.ending, seen.request_id);
            report.refusals.users.add(sample.sampled_user(), 1);
        } else if seen.ending.is_refusal() {
            report.refusals.old += 1;
        }

        match side {
            Side::New if is_failed => report.failures.record(seen.ending, seen.request_id),
            Side::Control if seen.latency_us.is_some() => self.estimate_threshold(limits),
            _ => {}
        }
    }

    fn estimate_threshold(&mut self, limits: Limits) {
        self.timed += 1;
        if self.timed >= 4 && self.timed.is_power_of_two() {
            let usual_us = self.report.old.latencies.quantile(0.9);
            self.slow_us = usual_us.map(|usual_us| limits.slow_us(usual_us) as u64);
        }
    }
}

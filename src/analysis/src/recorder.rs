//! Records a gateway's measurements of one service at one weight. This code runs for every request,
//! and does no judging.

mod routes;
mod sample;

use std::cmp::Reverse;

use siphasher::sip::SipHasher13;

use self::{
    routes::RouteRecorders,
    sample::{Quotas, Sample},
};
use crate::{
    bounded::{Bounded, Merge},
    ending::Class,
    limits::Limits,
    observation::{Familiarity, Observation},
    report::{Draw, Mix, Report, Second, Typical},
    split::{Shares, Side, User},
    totals::{Outcome, Totals},
};

/// Number of latency samples from the old release that are needed for a first estimate of its p99.
const ESTIMATE_LATENCIES: u64 = 20;

/// Number of latency samples from the old release after which the estimate is fixed.
const SETTLED_LATENCIES: u64 = 500;

/// Builds a gateway's [`Report`]. A new weight needs a new recorder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recorder {
    shares: Shares,
    limits: Limits,
    report: Report,
    routes: RouteRecorders,
    quotas: Quotas,
    warm_at_ms: u64,
    /// The latest time seen, with `skew_ms` added.
    latest_ms: u64,
    /// The sum of the clock's backward jumps. Adding it to the time keeps the seconds in order.
    skew_ms: u64,
    /// The latest second, which enters the report when the next one begins.
    current: Second,
    /// Threshold for a slow request. It is derived from the old release's p90, which a stall of the
    /// old release does not move.
    slow_us: u64,
    /// Threshold for a very slow request, derived from the old release's p99. A request above it
    /// enters the draw of its second.
    very_slow_us: u64,
    are_thresholds_settled: bool,
}

impl Recorder {
    /// Starts to record at the Unix time `now_ms`. `baseline` holds the old release's last minutes
    /// at this gateway, and may be empty.
    ///
    /// Latencies are left out during the warm-up. Errors count from the first request.
    pub fn new(
        shares: Shares,
        limits: Limits,
        warm_up_ms: u64,
        baseline: Totals,
        now_ms: u64,
    ) -> Self {
        let mut recorder = Self {
            shares,
            limits,
            report: Report { baseline, ..Report::default() },
            routes: RouteRecorders::default(),
            quotas: Quotas::default(),
            warm_at_ms: now_ms.saturating_add(warm_up_ms),
            latest_ms: now_ms,
            skew_ms: 0,
            current: Second::default(),
            slow_us: u64::MAX,
            very_slow_us: u64::MAX,
            are_thresholds_settled: false,
        };
        recorder.estimate_thresholds();
        recorder
    }

    /// Counts a request of which only the result is known.
    pub fn record(&mut self, user: User, outcome: Outcome, now_ms: u64) {
        self.observe(user, &outcome.into(), &Familiarity::default(), now_ms);
    }

    /// Counts an exchange for the arm that its user is assigned to. `familiarity` comes from the
    /// old release's profile.
    pub fn observe(
        &mut self,
        user: User,
        seen: &Observation<'_>,
        familiarity: &Familiarity,
        now_ms: u64,
    ) {
        self.advance(now_ms);
        let latency_us = if self.latest_ms >= self.warm_at_ms { seen.latency_us } else { None };
        let sample = Sample {
            seen: Observation { latency_us, ..*seen },
            class: familiarity.class_of(seen.ending),
            user,
            side: self.shares.side(user),
            second: self.second(),
            source: familiarity.has_many_sources.then_some(seen.source),
        };
        if familiarity.route.is_none() {
            self.routes.postpone(&sample);
        }
        if familiarity.is_main_client && familiarity.has_many_sources {
            self.routes.record_main_client(&sample, self.limits);
        }

        let totals = self.report.totals_mut(self.shares.arm(user));
        let is_very_slow = latency_us > Some(self.very_slow_us);
        if familiarity.is_stray || !self.quotas.admit(&sample, is_very_slow) {
            return totals.ignore(seen, sample.class);
        }
        totals.count(&sample.seen, sample.class);

        self.record_class(&sample);
        if let Some(latency_us) = latency_us {
            self.record_latency(&sample, latency_us);
        }
        if let Some(route) = &familiarity.route {
            self.routes.record(route, &sample, self.limits);
        }
    }

    /// Starts a new round. Clears the marks and draws, and keeps the totals.
    pub fn next_round(&mut self) {
        self.report.marks = Bounded::default();
        self.report.draws = Bounded::default();
        self.routes.next_round();
    }

    /// Everything recorded so far. It replaces this gateway's previous report.
    pub fn report(&self) -> Report {
        let mut report = self.report.clone();
        report.routes = self.routes.routes();
        report.regulars = self.routes.regulars();
        report.main_clients = self.routes.main_clients();
        if self.current != Second::default() {
            report.seconds.add(Reverse(self.second()), self.current);
        }
        report
    }

    fn second(&self) -> u32 {
        u32::try_from(self.latest_ms / 1000).unwrap_or(u32::MAX)
    }

    fn advance(&mut self, now_ms: u64) {
        let now_ms = now_ms.saturating_add(self.skew_ms);
        // Threads may record slightly out of order, so a small step back does not count as a clock
        // jump.
        if self.latest_ms.saturating_sub(now_ms) > 5000 {
            self.skew_ms = self.skew_ms.saturating_add(self.latest_ms - now_ms);
        }

        let before = self.second();
        self.latest_ms = self.latest_ms.max(now_ms);
        if self.second() != before {
            if self.current != Second::default() {
                self.report.seconds.add(Reverse(before), std::mem::take(&mut self.current));
            }
            self.estimate_thresholds();
        }
    }

    fn estimate_thresholds(&mut self) {
        if self.are_thresholds_settled {
            return;
        }
        let mut old = self.report.baseline.latencies.clone();
        old.add(&self.report.paired.latencies);
        old.add(&self.report.rest.latencies);
        if old.count() >= ESTIMATE_LATENCIES {
            let above = |quantile| {
                old.quantile(quantile).map_or(u64::MAX, |old_us| self.limits.slow_us(old_us) as u64)
            };
            self.slow_us = above(0.9);
            self.very_slow_us = above(0.99);
            self.are_thresholds_settled = old.count() >= SETTLED_LATENCIES;
        }
    }

    fn record_class(&mut self, sample: &Sample<'_>) {
        let Some(side) = sample.side else { return };
        let Observation { ending, request_id, is_late, .. } = sample.seen;
        if sample.class == Class::Failed {
            self.report.marks.add(sample.user, sample.mark());
        }

        let mix = Mix { requests: 1, unusual: (sample.class == Class::Unusual).into() };
        if side == Side::Control {
            return self.report.control_mix.add(sample.sampled_user(), mix);
        }
        self.report.new_mix.add(sample.sampled_user(), mix);

        self.current.requests += u64::from(!is_late);
        match sample.class {
            Class::Served => {}
            Class::Unusual => self.report.unusual.record(ending, request_id),
            Class::Failed => {
                self.current.errors += 1;
                self.report.failures.record(ending, request_id);
            }
        }
    }

    fn record_latency(&mut self, sample: &Sample<'_>, latency_us: u64) {
        let Sample { user, side, second, source, .. } = *sample;
        let latency = Typical::of(latency_us);
        self.current.slow += u64::from(side == Some(Side::New) && latency_us > self.slow_us);
        if !self.shares.has_control() {
            return self.current.new.merge(latency);
        }

        match side {
            Some(Side::New) => self.report.new_users.add(sample.sampled_user(), latency),
            Some(Side::Control) => self.report.control_users.add(sample.sampled_user(), latency),
            None => return,
        }
        match self.shares.equal_side(user) {
            Some(Side::New) => self.current.new.merge(latency),
            Some(Side::Control) => self.current.control.merge(latency),
            None => return,
        }

        if latency_us > self.very_slow_us {
            let ticket =
                SipHasher13::new_with_keys(second.into(), 0).hash(&user.0.to_le_bytes()) as u32;
            self.report.draws.add(second, Draw { ticket, user, source });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Arm, Ending, Weight};

    const START_MS: u64 = 1_800_000_000_000;
    const SHARES: Shares = Shares { weight: Weight(250_000), paired: Weight::ALL };
    const FAILED: Outcome = Outcome { failed: true, latency_us: Some(1000) };

    fn recorder(warm_up_ms: u64) -> Recorder {
        Recorder::new(SHARES, Limits::default(), warm_up_ms, Totals::default(), START_MS)
    }

    /// 10,000 failures of different users, evenly spread over the time.
    fn flooded(seed: u64, seconds: u64) -> Recorder {
        let mut recorder = recorder(0);
        let mut random = fastrand::Rng::with_seed(seed);
        for n in 0..10_000 {
            let latency_us = Some(if random.u8(..200) == 0 { 900_000 } else { 1000 });
            recorder.record(
                User(random.u64(..)),
                Outcome { failed: true, latency_us },
                START_MS + n * seconds / 10,
            );
        }
        recorder
    }

    #[test]
    fn warm_up_leaves_out_latencies_but_not_errors() {
        let mut recorder = recorder(5000);
        recorder.record(User(1), FAILED, START_MS + 4999);
        let (new, _) = recorder.report().figures(SHARES);
        assert_eq!(new.requests, 1);
        assert_eq!(new.errors, 1);
        assert_eq!(new.p50_us, None);
        recorder.record(User(1), FAILED, START_MS + 5000);
        assert!(recorder.report().figures(SHARES).0.p50_us.is_some());
    }

    #[test]
    fn broken_body_is_an_error_but_no_further_request() {
        let mut recorder = recorder(0);
        recorder.record(User(1), Outcome::default(), START_MS);
        let broken = Observation { is_late: true, ..Observation::of(Ending::BrokenBody, None) };
        recorder.observe(User(1), &broken, &Familiarity::default(), START_MS);
        let report = recorder.report();
        assert_eq!(report.new.requests, 1);
        assert_eq!(report.new.errors, 1);
        assert_eq!(report.marks.iter().count(), 1);
    }

    #[test]
    fn seconds_go_on_after_the_clock_jumps_back() {
        let mut recorder = recorder(0);
        (0..5).for_each(|second| {
            recorder.record(User(1), FAILED, START_MS - 3_600_000 + second * 1000)
        });
        assert_eq!(recorder.report().seconds.iter().count(), 5);
    }

    #[test]
    fn round_is_full_only_after_several_seconds_and_the_next_keeps_the_totals() {
        assert!(!flooded(1, 2).report().is_full());
        let mut recorder = flooded(1, 20);
        let before = recorder.report();
        recorder.next_round();
        assert!(before.is_full() && !recorder.report().is_full());
        assert_eq!(recorder.report().figures(SHARES), before.figures(SHARES));
    }

    #[test]
    fn reports_merge_in_any_order_and_keep_a_fair_sample_of_marks() {
        let reports = [1, 2, 3].map(|seed| flooded(seed, 300 * seed).report());
        let merged = |order: [usize; 3]| {
            let mut sum = Report::default();
            order.into_iter().for_each(|at| sum.merge(&reports[at]));
            sum
        };
        let sum = merged([0, 1, 2]);
        assert_eq!(sum, merged([2, 0, 1]));
        let new = sum.marks.iter().filter(|(user, _)| SHARES.arm(*user) == Arm::New).count();
        assert!(sum.marks.iter().count() == 4096 && new.abs_diff(1024) < 100, "{new}");
    }

    #[test]
    fn full_report_survives_both_formats_within_100_kb() {
        let report = flooded(1, 600).report();
        let bytes = rmp_serde::to_vec_named(&report).unwrap();
        assert!(bytes.len() < 100_000, "{}", bytes.len());
        assert_eq!(rmp_serde::from_slice::<Report>(&bytes).unwrap(), report);
        assert_eq!(
            serde_json::from_str::<Report>(&serde_json::to_string(&report).unwrap()).unwrap(),
            report
        );
    }
}

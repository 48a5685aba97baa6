//! A gateway's measurements of one service at one weight. Runs for every request, and knows nothing of the verdict.

use std::cmp::Reverse;

use siphasher::sip::SipHasher13;

use crate::{
    bounded::{Bounded, Merge},
    histogram::bucket_of,
    limits::Limits,
    report::{Draw, Mark, Report, Second, Typical},
    split::{Arm, Shares, Side, User},
    totals::{Outcome, Totals},
};

/// Latencies of the old release that give a first estimate of its p99.
const ESTIMATE_LATENCIES: u64 = 20;

/// Latencies of the old release after which the estimate no longer changes.
const SETTLED_LATENCIES: u64 = 500;

/// Builds a gateway's [`Report`]. A new weight needs a new recorder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recorder {
    shares: Shares,
    limits: Limits,
    report: Report,
    warm_at_ms: u64,
    /// The latest time seen, with `skew_ms` added.
    latest_ms: u64,
    /// The sum of the clock's jumps backward. Adding it keeps the seconds in order.
    skew_ms: u64,
    /// The latest second, which enters the report when the next one begins.
    current: Second,
    /// A request that takes longer enters the draw of its second.
    very_slow_us: u64,
    is_very_slow_settled: bool,
}

impl Recorder {
    /// Starts to record at the Unix time `now_ms`. `baseline` holds the old release's last minutes at this gateway, and may be empty.
    ///
    /// Latencies are left out during the warm-up. Errors count from the first request.
    pub fn new(shares: Shares, limits: Limits, warm_up_ms: u64, baseline: Totals, now_ms: u64) -> Self {
        let mut recorder = Self {
            shares,
            limits,
            report: Report { baseline, ..Report::default() },
            warm_at_ms: now_ms.saturating_add(warm_up_ms),
            latest_ms: now_ms,
            skew_ms: 0,
            current: Second::default(),
            very_slow_us: u64::MAX,
            is_very_slow_settled: false,
        };
        recorder.estimate_very_slow();
        recorder
    }

    /// Counts a request for the arm that its user is assigned to, whichever release answered it.
    pub fn record(&mut self, user: User, outcome: Outcome, now_ms: u64) {
        self.advance(now_ms);
        let arm = self.shares.arm(user);
        let latency_us = outcome.latency_us.filter(|_| self.latest_ms >= self.warm_at_ms);
        self.report.totals_mut(arm).record(Outcome { failed: false, latency_us });
        self.current.requests += u64::from(arm == Arm::New);
        if outcome.failed {
            self.record_failure(user);
        }
        if let Some(latency_us) = latency_us {
            self.record_latency(user, latency_us);
        }
    }

    /// Turns a request that was recorded as good into a failure, because its body broke off.
    pub fn record_broken(&mut self, user: User, now_ms: u64) {
        self.advance(now_ms);
        self.record_failure(user);
    }

    /// Forgets the marks and keeps the totals.
    pub fn next_round(&mut self) {
        self.report.marks = Bounded::default();
        self.report.draws = Bounded::default();
    }

    /// Everything recorded so far. It replaces this gateway's previous report.
    pub fn report(&self) -> Report {
        let mut report = self.report.clone();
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
        // Threads read the clock in any order, so a small step back is no jump.
        if self.latest_ms.saturating_sub(now_ms) > 5000 {
            self.skew_ms = self.skew_ms.saturating_add(self.latest_ms - now_ms);
        }
        let before = self.second();
        self.latest_ms = self.latest_ms.max(now_ms);
        if self.second() != before {
            if self.current != Second::default() {
                self.report.seconds.add(Reverse(before), std::mem::take(&mut self.current));
            }
            self.estimate_very_slow();
        }
    }

    fn estimate_very_slow(&mut self) {
        if self.is_very_slow_settled {
            return;
        }
        let mut old = self.report.baseline.latencies.clone();
        old.add(&self.report.paired.latencies);
        old.add(&self.report.rest.latencies);
        if let Some(p99_us) = old.quantile(0.99).filter(|_| old.count() >= ESTIMATE_LATENCIES) {
            self.very_slow_us = self.limits.slow_us(p99_us) as u64;
            self.is_very_slow_settled = old.count() >= SETTLED_LATENCIES;
        }
    }

    fn record_failure(&mut self, user: User) {
        let arm = self.shares.arm(user);
        self.report.totals_mut(arm).errors += 1;
        self.current.errors += u64::from(arm == Arm::New);
        if self.shares.side(user).is_some() {
            self.report.marks.add(user, Mark { first: self.second(), span: 0 });
        }
    }

    fn record_latency(&mut self, user: User, latency_us: u64) {
        let latency = Typical { count: 1, bucket_sum: bucket_of(latency_us).into() };
        if !self.shares.has_control() {
            return self.current.new.merge(latency);
        }
        match self.shares.side(user) {
            Some(Side::New) => self.report.new_users.add(user, latency),
            Some(Side::Control) => self.report.control_users.add(user, latency),
            None => return,
        }
        match self.shares.equal_side(user) {
            Some(Side::New) => self.current.new.merge(latency),
            Some(Side::Control) => self.current.control.merge(latency),
            None => return,
        }
        if latency_us > self.very_slow_us {
            let second = self.second();
            let ticket = SipHasher13::new_with_keys(second.into(), 0).hash(&user.0.to_le_bytes()) as u32;
            self.report.draws.add(second, Draw { ticket, user });
        }
    }
}

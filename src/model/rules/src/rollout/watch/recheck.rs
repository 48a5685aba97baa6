//! Concludes from the gateways' measurements how a recheck goes on. This module reads no state.

use swell_analysis::{Assessment, Contrast, Figures, Finding, Limits, REQUESTS_MIN};
use swell_records::{
    failing_requests::FailureRate,
    rollout::{
        Evidence, TrafficEvidence,
        watch::{HoldCause, Recheck, RecheckStage, ReturnCause, Watch, WatchOutcome, WatchStep},
    },
};
use swell_values::units::Millis;

use crate::monitoring::failure_rise::is_elevated;

/// The time after which a round may conclude that nothing is wrong, or that both releases are
/// alike. A request that hangs takes some seconds to count as failed.
const ROUND_MIN: Millis = Millis::from_secs(20);
/// The time after which a round concludes from what it has.
const ROUND_MAX: Millis = Millis::from_secs(60);
/// The same at half, while requests are too few.
const QUIET_ROUND_MAX: Millis = Millis::from_secs(900);
/// A held recheck starts a new round this often, so that it judges the present.
const HELD_ROUND_MAX: Millis = Millis::from_secs(1800);

/// The old release has had enough requests once it would have failed this many of them, if it were
/// like the new one. The chance that it then fails none is about 1 in 3,000.
const EXPECTED_FAILURES_MIN: f64 = 8.0;

/// The fewest failures that make one route worth a comparison at half.
const ROUTE_ERRORS_MIN: u64 = 8;

/// A request that takes this long may have waited in a queue.
const QUEUED_US: u64 = 1_000_000;

/// How one service fares in the current round.
#[derive(Debug, Clone, PartialEq)]
pub struct Comparison {
    pub evidence: TrafficEvidence,
    pub contrast: Contrast,
    /// Whether the gateways can record no more failures in this round.
    pub is_full: bool,
}

impl Comparison {
    /// Orders services by how much they speak against the new release. An outage of one service
    /// must not excuse the failures of another.
    pub(super) fn suspicion(&self, usual: FailureRate) -> impl Ord + use<> {
        let new = FailureRate::from(self.evidence.assessment.new);
        let old = FailureRate::from(self.evidence.assessment.old);
        let fails_alone =
            new.errors >= 3 && is_elevated(new, usual) && old.share() <= new.share() / 2.0;
        (self.is_new_worse(), fails_alone, new.errors, old.errors, new.requests)
    }

    fn is_new_worse(&self) -> bool {
        self.contrast == Contrast::NewIsWorse
            || matches!(self.evidence.assessment.finding, Finding::Worse(_))
    }
}

/// One look at a running recheck.
pub(super) struct Look<'a> {
    pub watch: &'a Watch,
    pub recheck: &'a Recheck,
    pub comparison: &'a Comparison,
    pub limits: Limits,
    /// The duration of the round so far.
    pub elapsed: Millis,
    /// Whether the new release has failed nearly all requests that it ever got.
    pub has_never_worked: bool,
}

impl Look<'_> {
    /// None while the round goes on.
    pub fn next_step(&self) -> Option<WatchStep> {
        if self.comparison.contrast == Contrast::OldIsWorse {
            return Some(self.returning(ReturnCause::OldIsNoBetter));
        }
        match self.recheck.stage {
            RecheckStage::Tenth => self.at_a_tenth(),
            RecheckStage::Relief => self.during_relief(),
            _ if self.comparison.is_new_worse() && !self.may_be_uneven_load() => {
                Some(self.when_worse())
            }
            RecheckStage::Half => self.at_half(),
            RecheckStage::Held(_) => {
                let is_stale = self.recheck.worse_before.is_some() && self.is_new_fine();
                let is_due = self.comparison.is_full || is_stale || self.elapsed >= HELD_ROUND_MAX;
                (is_due && self.elapsed >= ROUND_MAX).then_some(WatchStep::Repeat(None))
            }
        }
    }

    /// Going to half harms nobody, so it takes less evidence than a rollback.
    fn at_a_tenth(&self) -> Option<WatchStep> {
        let new = self.new_rate();
        let old = self.old_rate();

        // The old release has a tenth of the users and the new one the rest, so this stage cannot
        // blame the new release: the old one may do better only because it has less to do. It can
        // only end the recheck, or lead on to a fair comparison at half.
        //
        // An old release without failures means little after a handful of requests. It counts as
        // tried once it would have failed several of them, if it were like the new one. Signs
        // against the new release are followed at once, because users are failing meanwhile.
        let is_old_tried = new.share() * old.requests as f64 >= EXPECTED_FAILURES_MIN;
        let is_old_better = self.comparison.is_new_worse() || is_old_tried && old.errors == 0;
        if is_old_better || self.has_broken_route() {
            // At half, a release that answers nobody would only keep more users waiting.
            let is_stalled = new.share() > 0.8 && self.may_have_queue();
            return Some(if is_stalled { WatchStep::Relieve } else { WatchStep::Widen(new) });
        }

        // Users are split, and not requests. With few users, a tenth may be nobody, and waiting
        // would not change that.
        let has_too_few_users = old.requests == 0 && new.errors >= REQUESTS_MIN;
        if has_too_few_users {
            return Some(WatchStep::Widen(new));
        }

        // All that follows may acquit the new release, and so needs time. A request that hangs
        // counts as failed only after some seconds, and until then the release looks fine.
        if self.elapsed < ROUND_MIN {
            return None;
        }

        let is_late = self.elapsed >= ROUND_MAX;
        if self.is_new_fine() && (is_late || new.requests >= REQUESTS_MIN) {
            // Failures that end twice, just when a tenth of the load is gone, come from the load.
            let has_ended_before =
                self.watch.outcome == Some(WatchOutcome::Returned(ReturnCause::FailuresEnded));
            return Some(
                if has_ended_before && is_elevated(self.recheck.under_load, self.watch.usual) {
                    WatchStep::Widen(self.recheck.under_load)
                } else {
                    self.returning(ReturnCause::FailuresEnded)
                },
            );
        }

        // If both releases fail, the cause is something that they share, such as a database, and
        // going back would not help. What is still unclear at the end of the round is settled at
        // half.
        if self.does_old_fail_too() {
            if is_old_tried || is_late {
                return Some(self.returning(ReturnCause::OldIsNoBetter));
            }
        } else if is_late || self.is_new_slower() {
            return Some(WatchStep::Widen(new));
        }
        None
    }

    /// A release that recovers is compared at half, now without its queue. One that stays worse
    /// with a twentieth of the load, while the old release carries the rest, is bad.
    fn during_relief(&self) -> Option<WatchStep> {
        if self.elapsed < ROUND_MIN {
            return None;
        }
        if self.has_outage() {
            return Some(self.returning(ReturnCause::OldIsNoBetter));
        }

        let is_old_fine = !is_elevated(self.old_rate(), self.watch.usual);
        let has_recovered = self.is_new_fine() && !self.may_have_queue();
        let is_last = !self.recheck.may_relieve();
        let is_bad = self.comparison.is_new_worse() && is_old_fine;
        Some(if is_bad && (is_last || self.has_never_worked) {
            WatchStep::RollBack(Evidence::Traffic(self.evidence()))
        } else if has_recovered || is_last {
            WatchStep::Widen(self.recheck.under_load)
        } else {
            WatchStep::Relieve
        })
    }

    /// An instance that was overloaded needs time to recover. A rollback therefore needs two rounds
    /// in a row without improvement, and relief before them if requests wait.
    fn when_worse(&self) -> WatchStep {
        if self.may_have_queue() && self.recheck.may_relieve() {
            return WatchStep::Relieve;
        }

        let figures = self.comparison.evidence.assessment.new;
        match self.recheck.worse_before {
            Some(before) if !has_improved(before, figures) => {
                WatchStep::RollBack(Evidence::Traffic(self.evidence()))
            }
            _ => WatchStep::Repeat(Some(figures)),
        }
    }

    fn at_half(&self) -> Option<WatchStep> {
        if self.elapsed < ROUND_MIN {
            return None;
        }
        let new = self.new_rate();
        let old = self.old_rate();
        let holding = |cause| Some(WatchStep::Hold(cause, self.evidence()));
        let finding = self.comparison.evidence.assessment.finding;
        let is_suspect = self.comparison.is_new_worse() || matches!(finding, Finding::Suspect(_));
        let is_late = self.elapsed >= ROUND_MAX;
        if is_suspect {
            return if is_late { holding(HoldCause::Unproven) } else { None };
        }

        let has_enough = new.requests.saturating_add(old.requests) >= REQUESTS_MIN;
        if !has_enough {
            let is_over = self.elapsed >= QUIET_ROUND_MAX || is_late && self.is_new_fine();
            return is_over.then(|| self.returning(ReturnCause::TooFewRequests));
        }

        if new.requests.min(old.requests) == 0 {
            holding(HoldCause::Unproven)
        } else if self.has_outage() {
            (is_late || finding != Finding::Leaning)
                .then(|| self.returning(ReturnCause::OldIsNoBetter))
        } else if self.is_new_fine() {
            holding(HoldCause::Load)
        } else if is_late {
            holding(HoldCause::Unproven)
        } else {
            None
        }
    }

    /// Half of the users are never exactly half of the load. Near the limit of both releases, the
    /// one with more requests fails alone, though far less than it did under the full load.
    fn may_be_uneven_load(&self) -> bool {
        let new = self.new_rate();
        new.requests > self.old_rate().requests
            && new.share() < self.recheck.under_load.share() / 2.0
    }

    /// Whether both releases fail more than usual, overall or on one route.
    fn has_outage(&self) -> bool {
        let fails_most =
            |figures: Figures| figures.errors >= 3 && figures.errors > figures.requests / 2;
        let routes = &self.comparison.evidence.details.routes;
        let is_rise_small = !is_elevated(self.recheck.under_load, self.watch.usual);
        let has_shared_route =
            routes.iter().any(|route| fails_most(route.new) && fails_most(route.old));
        self.does_old_fail_too()
            && (is_elevated(self.old_rate(), self.watch.usual) || is_rise_small && has_shared_route)
    }

    fn is_new_fine(&self) -> bool {
        let new = self.new_rate();
        new.requests > 0
            && !self.has_broken_route()
            && !is_elevated(new, self.watch.usual)
            && !self.is_new_slower()
    }

    /// Whether the new release fails most requests of a route, and the old one none so far.
    fn has_broken_route(&self) -> bool {
        self.comparison.evidence.details.routes.iter().any(|route| {
            let new = FailureRate::from(route.new);
            // The old release gets few requests, so it need not have had one if the new one serves
            // the other routes.
            let is_exception = route.old.requests >= 3 || self.new_rate().share() < 0.1;
            new.errors >= ROUTE_ERRORS_MIN
                && new.share() > 0.8
                && route.old.errors == 0
                && is_exception
        })
    }

    /// Whether some requests wait far longer than in the old release. A request that hangs is timed
    /// until it counts as failed.
    fn may_have_queue(&self) -> bool {
        let Assessment { new, old, .. } = self.comparison.evidence.assessment;
        let waits = |new: Option<u64>, old: Option<u64>| {
            new.zip(old).is_some_and(|(new, old)| new >= QUEUED_US && new / 3 > old)
        };
        waits(new.p50_us, old.p50_us) || waits(new.p99_us, old.p99_us)
    }

    fn is_new_slower(&self) -> bool {
        let assessment = &self.comparison.evidence.assessment;
        let medians = assessment.new.p50_us.zip(assessment.old.p50_us);
        medians.is_some_and(|(new, old)| new as f64 > self.limits.slow_us(old as f64))
    }

    fn does_old_fail_too(&self) -> bool {
        self.old_rate().share() > self.new_rate().share() / 2.0 && !self.is_new_slower()
    }

    fn new_rate(&self) -> FailureRate {
        self.comparison.evidence.assessment.new.into()
    }

    fn old_rate(&self) -> FailureRate {
        self.comparison.evidence.assessment.old.into()
    }

    fn evidence(&self) -> Box<TrafficEvidence> {
        Box::new(self.comparison.evidence.clone())
    }

    fn returning(&self, cause: ReturnCause) -> WatchStep {
        WatchStep::Return(cause, self.evidence())
    }
}

/// Whether failures have fallen by a third, or a slow median by a tenth.
fn has_improved(before: Figures, now: Figures) -> bool {
    const SLOW_US: u64 = 500_000;
    let medians = before.p50_us.zip(now.p50_us);
    let is_faster = medians.is_some_and(|(before, now)| before > SLOW_US && now < before / 10 * 9);
    is_faster || FailureRate::from(now).share() < FailureRate::from(before).share() * 2.0 / 3.0
}

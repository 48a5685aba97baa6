//! The signal for failed requests, on all routes together.

use crate::{
    carried::Pooled,
    concern::{Concern, Count, Severity, Symptom},
    plain,
    sequential::{self, ERRORS_BUDGET},
    signal::{Case, Notes, Signal},
    wide,
};

/// The old release works if it fails at most this share of its requests.
const WORKING_SHARE_MAX: f64 = 0.2;

/// Standard deviations that the sum of several bakes needs. It is more than for one bake, because
/// the sum is a second look at the same requests.
const POOLED_DEVIATIONS_MIN: f64 = 3.5;

/// Bakes are added up until the new release has had this many requests. Beyond that, each bake can
/// speak for itself, and a sum would only magnify the differences between single users.
const POOLED_REQUESTS_MAX: u64 = 500;

pub(crate) struct Failures;

impl Signal for Failures {
    fn budget(&self) -> f64 {
        ERRORS_BUDGET
    }

    fn examine(&self, case: &Case<'_>, notes: &mut Notes) -> Vec<Concern> {
        let Case { report, rules, .. } = case;
        let new = Count::failed(&report.new);
        let old = Count::failed(&case.old);
        let lasting = plain::lasting_errors(report, rules.shares);
        let pooled = case.context.carried.failures.with(new, lasting, old);
        if pooled.new.requests <= POOLED_REQUESTS_MAX {
            notes.carried.failures = pooled;
        }

        let concern = |severity, new, old| {
            Concern::new(Symptom::Errors, severity, new, old).with_examples(&report.failures)
        };
        if is_proven(case, notes) {
            vec![narrowed(case, concern(Severity::RollBack, new, old))]
        } else if plain::has_more_errors(report, &case.old, rules) {
            vec![narrowed(case, concern(Severity::PauseAtEnd, new, old))]
        } else if fails_everything(case, pooled) || keeps_failing(case, pooled) {
            vec![concern(Severity::PauseAtEnd, pooled.new, pooled.old)]
        } else {
            Vec::new()
        }
    }
}

fn is_proven(Case { report, rules, .. }: &Case<'_>, notes: &mut Notes) -> bool {
    if !rules.shares.has_control() {
        return wide::has_more_errors(report, rules.limits);
    }
    rules.has_sequential_tests()
        && notes.proves(sequential::errors(report, &report.marks, rules), 1)
}

/// Whether the new release has failed all of its few requests, while the old one works.
fn fails_everything(case: &Case<'_>, pooled: Pooled) -> bool {
    let has_control = pooled.old.requests > 0;
    let old =
        if has_control { pooled.old_rate() } else { Count::failed(&case.report.baseline).rate() };
    let has_failed_all = pooled.new.is_total() || Count::failed(&case.report.new).is_total();

    // An old release without any request is presumed to work.
    has_failed_all && old.share().max(Count::failed(&case.old).share()) <= WORKING_SHARE_MAX
}

/// Whether the bakes together break the limit, and the trouble has not ended with an earlier one.
fn keeps_failing(case: &Case<'_>, pooled: Pooled) -> bool {
    let limits = case.rules.limits;
    let now = Count::failed(&case.report.new);
    let new = pooled.new_rate();
    let old = pooled.old_rate();

    pooled.new != now
        && now.share() > limits.error_share_max(Count::failed(&case.old).share())
        && new.events >= plain::EVENTS_MIN
        && new.share() > limits.error_share_max(old.share())
        && new.deviations_above(old, 0.0) >= POOLED_DEVIATIONS_MIN
}

/// Names a route in `concern` if that route has most of the additional failures, and the other
/// requests fare far better.
fn narrowed(case: &Case<'_>, concern: Concern) -> Concern {
    let excess = |new: Count, old: Count| (new.share() - old.share()) * new.requests as f64;

    for (name, route) in case.report.routes() {
        let new = Count::failed(&route.new);
        let old = Count::failed(&route.old);
        let others = concern.new.minus(new);
        if others.requests > 0
            && new.share() > 4.0 * others.share()
            && new.share() > 1.5 * concern.new.share()
            && excess(new, old) > excess(concern.new, concern.old) / 2.0
        {
            return Concern { new, old, ..concern }.on(name).with_examples(&route.failures);
        }
    }
    concern
}

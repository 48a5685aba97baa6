//! The signal for slower answers, on all routes together.

use crate::{
    concern::{Concern, Count, Severity, Symptom},
    limits::Rules,
    plain,
    report::Report,
    sequential,
    signal::{Case, Notes, Signal},
    totals::Totals,
    warm_up::Trend,
    wide,
};

/// If the new release serves this much more of its requests, it is a fix. Errors are often quick,
/// so a fix may well be slower.
const FIX_GAIN_MIN: f64 = 0.25;

pub(super) struct Latency;

impl Signal for Latency {
    fn budget(&self) -> f64 {
        0.25
    }

    fn examine(&self, case: &Case<'_>, notes: &mut Notes) -> Vec<Concern> {
        let Case { report, old, rules, .. } = case;
        let is_fix = unserved_share(old) - unserved_share(&report.new) > FIX_GAIN_MIN;
        // An accepted slow route would show in the totals too. Each other route is still judged.
        let has_slow_route = case.accepted(Symptom::Latency).any(|slow| slow.route.is_some());
        if is_fix || has_slow_route {
            return Vec::new();
        }

        let found = match case.warm_up.trend {
            // The evidence is about a state that is passing, so it must not prolong the bake.
            Trend::Shrinking => severity(case, &mut notes.scratch()).map(|_| Severity::Warn),
            Trend::Unclear => severity(case, notes).map(|_| Severity::PauseAtEnd),
            Trend::Steady | Trend::SteadySince(_) => severity(case, notes),
        };
        let Some(severity) = found else { return Vec::new() };
        let symptom = if severity == Severity::Warn { Symptom::WarmUp } else { Symptom::Latency };

        let slow_us = rules.limits.slow_us(old.latencies.quantile(0.5).unwrap_or_default());
        let new = Count::slow(&report.new, slow_us);
        vec![Concern::new(symptom, severity, new, Count::slow(old, slow_us))]
    }
}

/// What the latencies after the warm-up call for.
fn severity(case: &Case<'_>, notes: &mut Notes) -> Option<Severity> {
    let Case { report, old, rules, .. } = case;
    let (warm_at, is_proven) = match case.warm_up.trend {
        Trend::SteadySince(at) => (at, is_proven(&report.since(at), rules, notes)),
        _ => (0, is_proven(report, rules, notes)),
    };
    if is_proven {
        return Some(Severity::RollBack);
    }
    plain::is_slower(report, old, rules.limits, warm_at).then_some(Severity::PauseAtEnd)
}

fn is_proven(report: &Report, rules: &Rules, notes: &mut Notes) -> bool {
    if !rules.shares.has_control() {
        return wide::is_slower(report, rules.limits);
    }
    if !rules.has_sequential_tests() {
        return false;
    }

    let typical = sequential::typical_latency(report, rules.limits);
    let tail = sequential::tail_latency(report, rules.shares);
    notes.proves(typical.max(tail), 2)
}

fn unserved_share(totals: &Totals) -> f64 {
    Count::new(totals.errors.saturating_add(totals.unusual), totals.requests).share()
}

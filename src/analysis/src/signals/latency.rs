//! The signal for slower answers, on all routes together.

use crate::{
    concern::{Concern, Count, Severity, Symptom},
    plain, sequential,
    signal::{Case, Notes, Signal},
    totals::Totals,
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

        let severity = if is_proven(case, notes) {
            Severity::RollBack
        } else if plain::is_slower(report, old, rules.limits) {
            Severity::PauseAtEnd
        } else {
            return Vec::new();
        };

        let slow_us = rules.limits.slow_us(old.latencies.quantile(0.5).unwrap_or_default());
        let new = Count::slow(&report.new, slow_us);
        vec![Concern::new(Symptom::Latency, severity, new, Count::slow(old, slow_us))]
    }
}

fn is_proven(Case { report, rules, .. }: &Case<'_>, notes: &mut Notes) -> bool {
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

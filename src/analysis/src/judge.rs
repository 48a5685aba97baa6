//! Turns a report into a finding. The judge keeps no state, and the rollout decides what to do with
//! the finding.

use serde::{Deserialize, Serialize};

use crate::{
    concern::Symptom,
    limits::{REQUESTS_MIN, Rules},
    plain,
    report::Report,
    sequential::{self, ERRORS_BUDGET, LATENCY_BUDGET},
    split::Weight,
    totals::{Figures, Totals},
    wide,
};

/// The e-value at which a sequential test has enough evidence that it is worth waiting for more.
const LEANING: f64 = 3.0;

/// The judge's opinion of the new release. The most severe finding that applies is returned. More
/// severe findings sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Finding {
    /// The release is worse. It is safe to act on this at any time.
    Worse(Symptom),
    /// The plain rule finds the release worse. Act on this only at the end of a bake. Before that,
    /// this finding comes and goes by chance.
    Suspect(Symptom),
    /// One side has fewer than [`REQUESTS_MIN`] requests.
    TooFewRequests,
    /// A sequential test has some evidence, so more time may settle the question.
    Leaning,
    Fine,
}

/// A finding with the figures behind it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assessment {
    pub finding: Finding,
    pub new: Figures,
    /// The control's figures, or the baseline's if there is no control.
    pub old: Figures,
    pub has_control: bool,
    /// Users with a failure in this round: in the new arm, and in the control.
    pub failed_users: (u32, u32),
    /// The progress of the strongest sequential test, from 0 to 2,000. The test fires at 1,000.
    pub evidence: u32,
}

/// The state of one sequential test: its evidence and its threshold, both as logarithms.
struct Test {
    symptom: Symptom,
    evidence: f64,
    needed: f64,
}

/// Judges the merged report of all gateways. Meant to be called every second.
pub fn judge(report: &Report, rules: &Rules) -> Assessment {
    let old = report.old(rules.shares);
    let tests = sequential_tests(report, rules);
    let finding = if let Some(symptom) = worse(report, rules, &tests) {
        Finding::Worse(symptom)
    } else if let Some(symptom) = suspect(report, rules, &old) {
        Finding::Suspect(symptom)
    } else if report.new.requests.min(old.requests) < REQUESTS_MIN {
        Finding::TooFewRequests
    } else if tests.iter().any(|test| test.evidence >= libm::log(LEANING)) {
        Finding::Leaning
    } else {
        Finding::Fine
    };

    let failed_users = sequential::failed_users(report, rules.shares);
    let progress = tests.iter().map(|test| test.evidence / test.needed).fold(0.0, f64::max);
    Assessment {
        finding,
        new: report.new.figures(),
        old: old.figures(),
        has_control: rules.shares.has_control(),
        failed_users: (failed_users.new, failed_users.control),
        evidence: (progress.min(2.0) * 1000.0) as u32,
    }
}

fn sequential_tests(report: &Report, rules: &Rules) -> Vec<Test> {
    let Rules { shares, limits, .. } = *rules;
    if !rules.sequential || !shares.has_control() || shares.weight == Weight::ZERO {
        return Vec::new();
    }
    let test =
        |symptom, evidence, share| Test { symptom, evidence, needed: rules.evidence_needed(share) };
    vec![
        test(Symptom::Errors, sequential::errors(report, shares, limits), ERRORS_BUDGET),
        test(Symptom::Latency, sequential::typical_latency(report, limits), LATENCY_BUDGET),
        test(Symptom::Latency, sequential::tail_latency(report, shares), LATENCY_BUDGET),
    ]
}

fn worse(report: &Report, rules: &Rules, tests: &[Test]) -> Option<Symptom> {
    if rules.shares.has_control() {
        tests.iter().find(|test| test.evidence >= test.needed).map(|test| test.symptom)
    } else if wide::has_more_errors(report, rules.limits) {
        Some(Symptom::Errors)
    } else {
        wide::is_slower(report, rules.limits).then_some(Symptom::Latency)
    }
}

fn suspect(report: &Report, rules: &Rules, old: &Totals) -> Option<Symptom> {
    if plain::has_more_errors(report, old, rules) {
        Some(Symptom::Errors)
    } else {
        plain::is_slower(report, old, rules.limits).then_some(Symptom::Latency)
    }
}

#[cfg(test)]
mod tests;

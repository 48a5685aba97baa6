//! Turns a report into a finding. The judge keeps no state, and the rollout decides what to do with
//! the finding.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::{
    carried::Carried,
    concern::{Concern, Details, RouteFigures, Severity, Symptom},
    limits::{REQUESTS_MIN, Rules},
    report::Report,
    sequential,
    signal::{Case, Context, Notes},
    signals::SIGNALS,
    totals::Figures,
};

/// The most concerns and routes that a verdict stores.
const CONCERNS_MAX: usize = 8;
const ROUTES_SHOWN_MAX: usize = 12;

/// The judge's opinion of the new release. The most severe finding that applies is returned. More
/// severe findings sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Finding {
    /// The release is worse. It is safe to act on this at any time.
    Worse(Symptom),
    /// A person should decide. The [`Severity`] of the first concern says when to pause.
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

/// Everything that the judge says about one report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Judgment {
    pub assessment: Assessment,
    pub details: Details,
    /// The counts for the [`Context`] of the next bake.
    pub carried: Carried,
}

/// The assessment of a report by itself, without earlier bakes.
pub fn judge(report: &Report, rules: &Rules) -> Assessment {
    examine(report, rules, &Context::default()).assessment
}

/// Runs all signals on the merged report of all gateways. Meant to be called every second.
pub fn examine(report: &Report, rules: &Rules, context: &Context) -> Judgment {
    let case = Case::new(report, rules, context);
    let mut notes = Notes::default();
    let found = SIGNALS.iter().flat_map(|signal| notes.run(*signal, &case)).collect();
    let details = with_routes(&case.report, ranked(found, context));

    let failed_users = sequential::failed_users(&case.report.marks, rules.shares);
    let assessment = Assessment {
        finding: finding(&case, details.concerns.first(), &notes),
        new: case.report.new.figures(),
        old: case.old.figures(),
        has_control: rules.shares.has_control(),
        failed_users: (failed_users.new, failed_users.control),
        evidence: (notes.progress.min(2.0) * 1000.0) as u32,
    };
    Judgment { assessment, details, carried: notes.carried }
}

/// Sorts concerns by severity, and lists each fault once. An accepted one only warns.
fn ranked(mut found: Vec<Concern>, context: &Context) -> Vec<Concern> {
    for concern in &mut found {
        // Unusual answers are accepted by their ending, and their signals have left those out.
        if concern.severity != Severity::RollBack
            && concern.symptom != Symptom::Unusual
            && context.accepted.iter().any(|accepted| accepted.covers(concern))
        {
            concern.severity = Severity::Warn;
        }
    }
    found.sort_by_key(|concern| concern.severity);

    let mut concerns: Vec<Concern> = Vec::new();
    for concern in found {
        if concerns.len() < CONCERNS_MAX && !concerns.iter().any(|listed| listed.covers(&concern)) {
            concerns.push(concern);
        }
    }
    concerns
}

fn with_routes(report: &Report, concerns: Vec<Concern>) -> Details {
    let mut details = Details { concerns, routes: Vec::new() };
    let mut routes: Vec<_> = report.routes().collect();
    routes.sort_by_key(|(name, route)| {
        let requests = route.new.requests.saturating_add(route.old.requests);
        Reverse((details.has_concern_on(name.as_str()), route.new.errors > 0, requests))
    });

    for (name, route) in routes.into_iter().take(ROUTES_SHOWN_MAX) {
        details.routes.push(RouteFigures {
            route: name.to_string(),
            new: route.new.figures(),
            old: route.old.figures(),
        });
    }
    details
}

fn finding(case: &Case<'_>, first: Option<&Concern>, notes: &Notes) -> Finding {
    match first {
        Some(concern) if concern.severity == Severity::RollBack => Finding::Worse(concern.symptom),
        Some(concern) if concern.severity != Severity::Warn => Finding::Suspect(concern.symptom),
        _ if case.report.new.requests.min(case.old.requests) < REQUESTS_MIN => {
            Finding::TooFewRequests
        }
        _ if notes.is_leaning => Finding::Leaning,
        _ => Finding::Fine,
    }
}

#[cfg(test)]
mod tests;

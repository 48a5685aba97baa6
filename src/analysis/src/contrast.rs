//! Compares the failures of two releases in either direction, for the watch after a rollout.

use crate::{
    concern::{Count, Severity},
    limits::Rules,
    report::Report,
    sequential::{self, ERRORS_BUDGET, marks_of},
    signal::{Case, Context, Notes},
    signals::{Failures, RouteFailures},
    split::Side,
    statistics::BURST_SECONDS,
};

/// Requests that each release needs before the two count as alike.
const REQUESTS_MIN: u64 = 20;

/// The difference in the shares of failed requests that must be proven where users are few.
const GAP: f64 = 0.05;

/// Which of two releases fails more of its users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contrast {
    NewIsWorse,
    OldIsWorse,
    /// Both had enough requests, and neither is clearly worse so far.
    Alike,
    TooFewRequests,
}

/// Compares the two sides of a split. It is safe to act on a difference at any time.
pub fn contrast(report: &Report, rules: &Rules) -> Contrast {
    let rules = Rules { sequential: true, ..*rules };
    if !rules.has_sequential_tests() {
        return Contrast::TooFewRequests;
    }
    let context = Context::default();
    let case = Case::new(report, &rules, &context);

    let mut notes = Notes::default();
    let concerns = [notes.run(&Failures, &case), notes.run(&RouteFailures, &case)].concat();
    let is_proven = concerns.iter().any(|concern| concern.severity == Severity::RollBack);
    let needed = rules.evidence_needed(ERRORS_BUDGET);

    if is_proven || evidence_of_requests(&case, Side::New) >= needed {
        Contrast::NewIsWorse
    } else if sequential::errors_of_control(&case.report, &rules) >= needed
        || evidence_of_requests(&case, Side::Control) >= needed
    {
        Contrast::OldIsWorse
    } else if case.report.new.requests.min(case.old.requests) < REQUESTS_MIN {
        Contrast::TooFewRequests
    } else {
        Contrast::Alike
    }
}

/// Evidence that `side` fails more requests. It counts only if at least half of that side's users
/// have failures, and for longer than a burst. This works with few users, and with unequal shares.
fn evidence_of_requests(Case { report, old, rules, .. }: &Case<'_>, side: Side) -> f64 {
    let (own, other, users) = match side {
        Side::New => (&report.new, old, &report.new_mix),
        Side::Control => (old, &report.new, &report.control_mix),
    };
    let own = Count::failed(own).rate();
    let other = Count::failed(other).rate();

    let marks = || marks_of(&report.marks, rules.shares, side);
    let first = marks().map(|mark| mark.first).min().unwrap_or(0);
    let last = marks().map(|mark| mark.first.saturating_add(mark.span)).max().unwrap_or(0);
    let in_bursts = sequential::users_in_bursts(&report.marks, rules.shares, side) as usize;
    let is_widespread = 2 * (marks().count() - in_bursts) >= users.iter().count();

    if is_widespread
        && last - first >= BURST_SECONDS
        && own.share() > rules.limits.error_share_max(other.share())
    {
        own.evidence_above(other, GAP)
    } else {
        0.0
    }
}

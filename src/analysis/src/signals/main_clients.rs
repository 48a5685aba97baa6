//! The signal for a fault that hits the few addresses which carry much of the traffic. It only
//! pauses, because one address must not be able to roll a release back.

use super::route_latency::threshold_us;
use crate::{
    concern::{Concern, Count, Severity, Symptom},
    limits::REQUESTS_MIN,
    plain,
    sequential::{marks_of, users_in_bursts},
    signal::{Case, Notes, Signal},
    split::Side,
    statistics::{BURST_SECONDS, Rate},
    totals::Totals,
};

/// Failures pause before the end of the bake if their share has risen this much, for this long.
const URGENT_RISE_MIN: f64 = 0.1;
const URGENT_SECONDS_MIN: u32 = 20;

/// The tolerated rise in the share of unusual answers, or of far slower ones.
const RISE_MAX: f64 = 0.5;

/// Standard deviations by which a rise must exceed its threshold.
const DEVIATIONS_MIN: f64 = 3.5;

pub(super) struct MainClients;

impl Signal for MainClients {
    fn budget(&self) -> f64 {
        0.0
    }

    fn examine(&self, case: &Case<'_>, notes: &mut Notes) -> Vec<Concern> {
        // A client that is one user is on one side only, and is then compared with everybody else.
        let mut old = case.report.main_clients.old.clone();
        if old.requests < REQUESTS_MIN {
            old.add(&case.old);
        }
        let found = failures(case, &old, notes).or_else(|| unusual(case, &old));
        Vec::from_iter(found.or_else(|| slowness(case)))
    }
}

fn failures(case: &Case<'_>, old: &Totals, notes: &Notes) -> Option<Concern> {
    let main = &case.report.main_clients;
    let shares = case.rules.shares;
    let marks = || marks_of(&main.marks, shares, Side::New);
    let first = marks().map(|mark| mark.first).min()?;
    let seconds = marks().map(|mark| mark.first.saturating_add(mark.span)).max()? - first;

    // The marks are only a sample of the users, so bursts are left out by their share.
    let in_bursts = f64::from(users_in_bursts(&main.marks, shares, Side::New));
    let lasting_share = 1.0 - in_bursts / marks().count() as f64;
    let lasting = Rate::new((main.new.errors as f64 * lasting_share) as u64, main.new.requests);
    let usual = Rate::of_old(old);
    if seconds < BURST_SECONDS || !plain::exceeds_limit(lasting, usual, case.rules.limits) {
        return None;
    }

    // A pause must not forestall a rollback by an earlier signal, or a withdrawal.
    let is_urgent = shares.has_control()
        && !notes.is_leaning
        && seconds >= URGENT_SECONDS_MIN
        && lasting.deviations_above(usual, URGENT_RISE_MIN) >= DEVIATIONS_MIN;
    let severity = if is_urgent { Severity::Pause } else { Severity::PauseAtEnd };
    let new = Count::failed(&main.new);
    let concern = Concern::new(Symptom::MainClients, severity, new, Count::failed(old));
    Some(concern.with_examples(&main.failures))
}

fn unusual(case: &Case<'_>, old: &Totals) -> Option<Concern> {
    let main = &case.report.main_clients;
    let count = |of: &Totals| Count::new(of.unusual, of.requests.saturating_sub(of.errors));
    let concern = risen(case, Symptom::Unusual, count(&main.new), count(old))?;
    let is_mostly_refused =
        Count::answered_with(&main.refusals.new.endings(), &main.new).share() > RISE_MAX;
    Some(if is_mostly_refused { concern.with_examples(&main.refusals.new) } else { concern })
}

fn slowness(case: &Case<'_>) -> Option<Concern> {
    if case.warm_up.may_be_cold() {
        return None;
    }
    let main = &case.report.main_clients;
    let slow_us = threshold_us(main, case.rules.limits)?;
    risen(case, Symptom::Latency, Count::slow(&main.new, slow_us), Count::slow(&main.old, slow_us))
}

/// A concern if the share has clearly risen, unless a person has accepted `symptom` for all users.
fn risen(case: &Case<'_>, symptom: Symptom, new: Count, old: Count) -> Option<Concern> {
    let has_risen = new.rate().deviations_above(old.rate(), RISE_MAX) >= DEVIATIONS_MIN;
    let is_accepted = case.accepted(symptom).next().is_some();
    (has_risen && !is_accepted)
        .then(|| Concern::new(Symptom::MainClients, Severity::PauseAtEnd, new, old))
}

//! The sequential tests, which may be evaluated every second. Each compares the new arm with the
//! control, and returns its evidence as log E, where E is an e-value.
//!
//! If the new release is no worse, E reaches 1/α with a probability of at most α, however often the
//! test is evaluated (Ville's inequality).
//!
//! The tests count *marks*. A mark is one bad observation, such as a user with a failure, that
//! belongs either to the new arm or to the control.

use std::collections::{BTreeMap, BTreeSet};

use libm::{exp, log, sqrt};

use crate::{
    bounded::{Bounded, Merge},
    limits::{Limits, Rules},
    report::{Failures, Report, Typical},
    split::{Shares, Side, User},
    statistics::{BURST_SECONDS, bursts, share_of_greater_pairs},
};

/// The error test's share of the budget of false alarms.
pub(crate) const ERRORS_BUDGET: f64 = 0.35;

/// The users who had a failure, on one route or on any.
pub(crate) type Marks<const MAX: usize> = Bounded<User, Failures, MAX>;

/// The alternative hypotheses of a bet, as multiples of the smallest ratio that it must detect.
const ALTERNATIVES: [f64; 4] = [1.0, 2.0, 8.0, 128.0];

/// A bet that marks fall into the new arm more often than the split explains.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bet {
    /// The probability that a mark falls into the new arm if both releases are equally good.
    chance: f64,
    /// The ratio of the two arms' rates that still counts as no worse.
    margin: f64,
    /// The smallest ratio that the bet must detect.
    ratio: f64,
}

impl Bet {
    pub(crate) fn on_errors(shares: Shares, limits: Limits) -> Self {
        let new = shares.weight.as_f64();
        let control = shares.control().as_f64();
        Self {
            chance: new / (new + control),
            margin: limits.error_margin(),
            ratio: limits.error_ratio(),
        }
    }

    /// For each alternative, how much log E changes with a mark in the new arm, and with a mark in
    /// the control.
    pub(crate) fn steps(self) -> [(f64, f64); ALTERNATIVES.len()] {
        let scale = |ratio: f64| ratio * self.chance + 1.0 - self.chance;
        ALTERNATIVES.map(|multiple| {
            let ratio = self.ratio * multiple;
            let control = log(scale(self.margin) / scale(ratio));
            (log(ratio / self.margin) + control, control)
        })
    }

    /// The logarithm of E, given the number of marks on each side.
    fn evidence(self, marks: Tally) -> f64 {
        let logs = self
            .steps()
            .map(|(new, control)| f64::from(marks.new) * new + f64::from(marks.control) * control);
        let largest = logs.into_iter().fold(f64::MIN, f64::max);
        largest
            + log(logs.iter().map(|value| exp(value - largest)).sum::<f64>() / logs.len() as f64)
    }
}

/// The number of marks on each side.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tally {
    pub(crate) new: u32,
    pub(crate) control: u32,
}

impl Tally {
    fn count(&mut self, side: Option<Side>) {
        self.new += u32::from(side == Some(Side::New));
        self.control += u32::from(side == Some(Side::Control));
    }
}

/// Users who had a failure in this round.
pub(crate) fn failed_users<const MAX: usize>(marks: &Marks<MAX>, shares: Shares) -> Tally {
    let mut users = Tally::default();
    for (user, _) in marks.iter() {
        users.count(shares.side(user));
    }
    users
}

/// Evidence that more users of the new release have failures.
pub(crate) fn errors<const MAX: usize>(report: &Report, marks: &Marks<MAX>, rules: &Rules) -> f64 {
    let bet = Bet::on_errors(rules.shares, rules.limits);
    let users = failed_users(marks, rules.shares);
    // Return early if possible. Removing bursts is slow, and can only lower the evidence.
    if bet.evidence(users) <= 0.0 {
        return bet.evidence(users);
    }
    bet.evidence(Tally { new: lasting_users(report, marks, rules.shares), ..users })
}

/// The new release's users with a failure.
///
/// A single restart fails many users at once, so bursts are not counted. A user who fails again
/// later does count. The result is capped at the arm's number of errors outside bursts.
pub(crate) fn lasting_users<const MAX: usize>(
    report: &Report,
    marks: &Marks<MAX>,
    shares: Shares,
) -> u32 {
    let users = failed_users(marks, shares).new - users_in_bursts(marks, shares, Side::New);
    let lasting_errors =
        report.new.errors.saturating_sub(bursts(report.each_second(|second| second.errors)));
    u64::from(users).min(lasting_errors) as u32
}

/// The users of one side who failed only during a burst.
pub(crate) fn users_in_bursts<const MAX: usize>(
    marks: &Marks<MAX>,
    shares: Shares,
    side: Side,
) -> u32 {
    let mut by_second = BTreeMap::<u32, u64>::new();
    for mark in marks_of(marks, shares, side).filter(|mark| mark.span < BURST_SECONDS) {
        *by_second.entry(mark.first).or_default() += 1;
    }
    bursts(by_second.into_iter()) as u32
}

/// The failures of each user of one side.
pub(crate) fn marks_of<const MAX: usize>(
    marks: &Marks<MAX>,
    shares: Shares,
    side: Side,
) -> impl Iterator<Item = Failures> {
    marks.iter().filter(move |(user, _)| shares.side(*user) == Some(side)).map(|(_, mark)| mark)
}

/// Evidence that more users of the new release have very slow requests.
///
/// Each user counts once, and the seconds after a mark are skipped, so that one stall gives one
/// mark.
pub(crate) fn tail_latency(report: &Report, shares: Shares) -> f64 {
    let mut marks = Tally::default();
    let mut users = BTreeSet::new();
    let mut next = 0;
    for (second, draw) in report.draws.iter() {
        if second >= next && users.insert(draw.user) {
            marks.count(shares.equal_side(draw.user));
            next = second.saturating_add(BURST_SECONDS + 1);
        }
    }
    Bet { chance: 0.5, margin: 1.2, ratio: 2.0 }.evidence(marks)
}

/// Evidence that the typical request of the new release is slower than the limit allows.
///
/// It must be slower in most seconds, which a stall cannot cause, and for most users, which one
/// heavy user cannot cause.
pub(crate) fn typical_latency(report: &Report, limits: Limits) -> f64 {
    let seconds = slower_seconds(report, limits);
    if seconds <= 0.0 {
        return seconds;
    }
    let deviations = slower_users(report).max(0.0);
    seconds.min(deviations * deviations / 2.0)
}

/// A sign test over seconds. With two groups of equal size, an equally fast release is the slower
/// one in at most half of the seconds.
fn slower_seconds(report: &Report, limits: Limits) -> f64 {
    let mut marks = Tally::default();
    let mut new = Typical::default();
    let mut control = Typical::default();
    for second in report.seconds.values() {
        new.merge(second.new);
        control.merge(second.control);
        // With little traffic, seconds are pooled until both groups have a request.
        if new.count > 0 && control.count > 0 {
            let is_slower = new.latency_us() > limits.slow_us(control.latency_us());
            marks.count(Some(if is_slower { Side::New } else { Side::Control }));
            (new, control) = Default::default();
        }
    }
    Bet { chance: 0.5, margin: 1.0, ratio: 2.0 }.evidence(marks)
}

/// The Mann-Whitney z-score: by how many standard deviations the new release's sampled users rank
/// as slower than the control's.
pub(crate) fn slower_users(report: &Report) -> f64 {
    let latency = |user: Typical| (user.count > 0).then(|| user.latency_us());
    let new: Vec<f64> = report.new_users.values().filter_map(latency).collect();
    let mut control: Vec<f64> = report.control_users.values().filter_map(latency).collect();
    if new.is_empty() || control.is_empty() {
        return 0.0;
    }
    control.sort_unstable_by(f64::total_cmp);
    let n = new.len() as f64;
    let m = control.len() as f64;
    (share_of_greater_pairs(&new, &control) - 0.5) / sqrt((n + m + 1.0) / (12.0 * n * m))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::split::Weight;

    fn bet() -> Bet {
        Bet::on_errors(
            Shares { weight: Weight(50_000), paired: Weight(500_000) },
            Limits::default(),
        )
    }

    #[test]
    fn evidence_follows_the_documented_formula() {
        let q = |r: f64| r * 0.1 / (r * 0.1 + 0.9);
        let term = |r| (q(r) / q(1.2)).powi(7) * ((1.0 - q(r)) / (1.0 - q(1.2))).powi(11);
        let expected = [2.0, 4.0, 16.0, 256.0].map(term).iter().sum::<f64>() / 4.0;
        assert!((bet().evidence(Tally { new: 7, control: 11 }) - expected.ln()).abs() < 1e-9);
    }

    #[test]
    fn bet_is_fair_at_the_margin() {
        let chance = 0.12 / 1.02;
        for (new, control) in bet().steps() {
            assert!((chance * new.exp() + (1.0 - chance) * control.exp() - 1.0).abs() < 1e-12);
        }
    }
}

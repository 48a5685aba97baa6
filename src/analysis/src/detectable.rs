//! Estimates how small a regression the judge can detect with a given amount of traffic, before any
//! is measured.

use libm::{log, sqrt};

use crate::{
    limits::{Limits, REQUESTS_MIN, Rules},
    sequential::{Bet, ERRORS_BUDGET},
    split::Shares,
    statistics::{BURST_SECONDS, Rate},
    wide,
};

/// The z-score for 90 %. A normal variable exceeds its mean minus this many standard deviations in
/// 90 % of cases.
const LIKELY: f64 = 1.28;

/// The lowest error rate of the new release that the judge detects in about 90 % of first rounds.
/// Rates are shares from 0 to 1.
///
/// `requests` is all traffic expected during the bake. The estimate assumes that failures hit
/// different users. The result is 1 if no rate is likely to be detected, and `None` if the new arm
/// would get fewer than [`REQUESTS_MIN`] requests.
pub fn detectable_error_rate(
    requests: u64,
    old_error_rate: f64,
    shares: Shares,
    limits: Limits,
) -> Option<f64> {
    let requests = requests as f64;
    let new_requests = requests * shares.weight.as_f64();
    if new_requests < REQUESTS_MIN as f64 {
        return None;
    }

    let old_rate = if old_error_rate.is_nan() { 0.0 } else { old_error_rate.clamp(0.0, 1.0) };
    let is_found = |rate: f64| {
        let errors = rate * new_requests;
        let fewest = errors - LIKELY * sqrt(errors);
        if shares.has_control() {
            fewest > f64::from(BURST_SECONDS)
                && fires(errors, old_rate * requests * shares.control().as_f64(), shares, limits)
        } else {
            wide::is_far_above(
                Rate { events: fewest, requests },
                Rate { events: old_rate * requests, requests },
                limits,
            )
        }
    };

    let mut missed = old_rate;
    let mut found = 1.0;
    for _ in 0..50 {
        let middle = (missed + found) / 2.0;
        *(if is_found(middle) { &mut found } else { &mut missed }) = middle;
    }
    Some(found)
}

/// Whether any alternative of the bet is likely to reach the evidence threshold. `new` and
/// `control` are the expected numbers of marks on each side.
fn fires(new: f64, control: f64, shares: Shares, limits: Limits) -> bool {
    let steps = Bet::on_errors(shares, limits).steps();
    let rules = Rules { shares, limits, round: 1, groups: 1, sequential: true };
    let needed = rules.evidence_needed(ERRORS_BUDGET) + log(steps.len() as f64);
    steps.into_iter().any(|(up, down)| {
        new * up + control * down - LIKELY * sqrt(new * up * up + control * down * down) >= needed
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::split::Weight;

    #[test]
    fn more_traffic_shows_smaller_error_rates() {
        for weight in [Weight(50_000), Weight::ALL] {
            let rate = |requests| {
                detectable_error_rate(
                    requests,
                    0.01,
                    Shares { weight, paired: weight },
                    Limits::default(),
                )
            };
            assert_eq!(rate(49), None);
            let rates = [1_000_000, 30_000, 1000].map(|requests| rate(requests).unwrap());
            assert!(rates.is_sorted() && rates[0] > 0.012 && rates[2] < 0.5, "{rates:?}");
        }
    }
}

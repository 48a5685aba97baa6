//! Decides whether a deployment is failing its users, during or outside a rollout. It uses fixed
//! thresholds, not a comparison with another release.

use crate::{
    concern::Count,
    timeline::Slot,
    totals::{Figures, Totals},
};

/// The figures of one release for [`is_failing`].
///
/// Main clients count in full if the release then fails, so they can show errors but hide none. A
/// 404 on a known route is an error once nine tenths of all requests are not served, and until
/// half of them are served again. A request that a retry has saved is no error.
pub fn health_figures(totals: &Totals, was_failing: bool) -> Figures {
    let health = totals.health.unwrap_or_default();
    let mut bounded = Count::new(unsaved(totals, totals.errors), totals.requests);
    let mut main = Count::new(unsaved(totals, health.main_errors), health.main_requests);

    let unserved = Count::new(bounded.affected.saturating_add(totals.unusual), totals.requests);
    let unserved_with_main = unserved.plus(Count::new(health.main_lost, health.main_requests));
    let unserved_min = if was_failing { 0.5 } else { 0.9 };
    if unserved_with_main.share() >= unserved_min {
        bounded.affected = bounded.affected.saturating_add(health.lost);
        main.affected = main.affected.saturating_add(health.main_lost);
    }

    let figures = |count: Count| Figures {
        requests: count.requests,
        errors: count.affected.min(count.requests),
        ..Figures::default()
    };
    let in_full = figures(bounded.plus(main));
    if is_failing(in_full, was_failing) { in_full } else { figures(bounded) }
}

impl From<&Totals> for Slot {
    /// The watch looks only at the failures that users got.
    fn from(totals: &Totals) -> Self {
        let Figures { requests, errors, p50_us, .. } = totals.figures();
        let weighted_us = p50_us.unwrap_or(0).saturating_mul(requests);
        Self { requests, errors: unsaved(totals, errors), weighted_us }
    }
}

/// The part of `errors` that reached users. It is not known which of the saved requests were
/// ignored, so every part of the errors loses the same share.
fn unsaved(totals: &Totals, errors: u64) -> u64 {
    let all = totals.unweighted().errors;
    let saved = totals.health.unwrap_or_default().saved;
    let left = u128::from(errors) * u128::from(all.saturating_sub(saved)) / u128::from(all.max(1));
    u64::try_from(left).unwrap_or(errors)
}

/// Judges the last minute's figures. A deployment starts failing when it reaches both 10 errors and
/// 5 % of the requests.
///
/// It stops failing below 3 errors or below 2 %. This hysteresis keeps a deployment near the
/// threshold from changing its state every second.
pub fn is_failing(figures: Figures, was_failing: bool) -> bool {
    let (errors_min, percent_min) = if was_failing { (3, 2) } else { (10, 5) };
    figures.errors >= errors_min
        && u128::from(figures.errors) * 100 >= u128::from(figures.requests) * percent_min
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Familiarity, Outcome, Recent};

    #[test]
    fn request_that_a_retry_saved_counts_for_the_judge_and_not_for_health() {
        let mut recent = Recent::default();
        let failed = Outcome { failed: true, latency_us: None };
        (0..30).for_each(|_| recent.record(7, &failed.into(), &Familiarity::default()));
        (0..26).for_each(|_| recent.record_saved(7));

        let totals = recent.totals(7, 60);
        assert_eq!(totals.figures().errors, 30);
        assert_eq!(health_figures(&totals, false).errors, 4);
    }

    #[test]
    fn failing_begins_at_a_higher_rate_than_it_ends() {
        let both = |errors, requests| {
            [false, true]
                .map(|was| is_failing(Figures { requests, errors, ..Figures::default() }, was))
        };
        assert_eq!(both(10, 200), [true, true]);
        assert_eq!([both(10, 201), both(9, 9), both(3, 150)], [[false, true]; 3]);
        assert_eq!([both(3, 151), both(2, 2), both(0, 0)], [[false, false]; 3]);
    }
}

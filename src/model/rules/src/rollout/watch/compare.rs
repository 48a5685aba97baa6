//! Compares shares of failed requests. The watch has no control group at the same moment, so it
//! acts only on large differences.

use swell_analysis::Slot;
use swell_records::{failing_requests::FailureRate, rollout::finding::Rates};

/// Evidence is enough once chance would give it less than once in a thousand times: ln(1000).
const SURPRISE_MIN: f64 = 6.9;

/// The fewest failures that show a rate.
pub(super) const ERRORS_MIN: u64 = 5;

/// Even a broken release serves some requests, such as those for its assets.
const SHARE_MAX: f64 = 0.9;

/// A typical request that takes this long has probably waited in a queue.
const QUEUED_US: u64 = 1_000_000;

/// Whether `seen` has so few failures that its true share cannot be `share`.
///
/// This is the Chernoff bound for the binomial distribution: the chance is at most
/// exp(−n × KL(seen ‖ share)).
fn is_surely_below(seen: FailureRate, share: f64) -> bool {
    let share = share.min(SHARE_MAX);
    let term = |p: f64, q: f64| if p > 0.0 { p * libm::log(p / q) } else { 0.0 };
    let divergence = term(seen.share(), share) + term(1.0 - seen.share(), 1.0 - share);
    seen.share() < share && seen.requests as f64 * divergence >= SURPRISE_MIN
}

/// Whether the new release provably fails less than half as often as the old one.
pub(super) fn is_new_better(Rates { old, new }: Rates) -> bool {
    old.errors >= ERRORS_MIN && new.share() < old.share() / 2.0 && is_surely_below(new, old.share())
}

/// Whether the figures speak against going back to the old release. That needs no proof, because
/// it only makes Groundswell ask a person.
pub(in crate::rollout) fn is_old_worse(Rates { old, new }: Rates) -> bool {
    old.errors >= ERRORS_MIN && old.share() >= (1.5 * new.share()).max(new.share() + 0.05)
}

/// The share above which failures go on that had risen from `usual` to `risen`.
fn quarter_of_rise(risen: FailureRate, usual: FailureRate) -> f64 {
    usual.share() + (risen.share() - usual.share()).max(0.0) / 4.0
}

/// Whether failures that had risen from `usual` to `risen` have provably ended in `now`.
pub(super) fn has_ended(now: FailureRate, risen: FailureRate, usual: FailureRate) -> bool {
    now.share() <= quarter_of_rise(risen, usual) && is_surely_below(now, risen.share())
}

/// Whether a good part of those failures is still there in `now`.
pub(super) fn goes_on(now: FailureRate, risen: FailureRate, usual: FailureRate) -> bool {
    now.errors > 0 && now.share() > quarter_of_rise(risen, usual)
}

/// Whether `requests` wait in a queue. A request that hangs is timed until it counts as failed.
pub(super) fn is_queuing(requests: Slot) -> bool {
    requests.typical_us() >= QUEUED_US
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(errors: u64, requests: u64) -> FailureRate {
        FailureRate { requests, errors }
    }

    #[test]
    fn rare_failures_need_many_requests_to_end_and_an_outage_needs_three() {
        let none = FailureRate::default();
        assert!(has_ended(rate(0, 3), rate(3, 3), none));
        assert!(!has_ended(rate(0, 2), rate(3, 3), none));
        assert!(!has_ended(rate(0, 300), rate(20, 1000), none));
        assert!(has_ended(rate(0, 400), rate(20, 1000), none));
    }

    #[test]
    fn failures_end_at_their_usual_rate_and_not_at_half_of_the_rise() {
        let usual = rate(100, 1000);
        assert!(has_ended(rate(100, 1000), rate(500, 1000), usual));
        assert!(!has_ended(rate(300, 1000), rate(500, 1000), usual));
        assert!(goes_on(rate(300, 1000), rate(500, 1000), usual));
    }

    #[test]
    fn doubt_forbids_going_back_but_moving_forward_needs_proof() {
        let rates = Rates { old: rate(160, 800), new: rate(3, 38) };
        assert!(is_old_worse(rates));
        assert!(!is_new_better(rates));
        assert!(is_new_better(Rates { new: rate(0, 38), ..rates }));
    }
}

//! Notices that failures have risen above their usual rate, and go on. A rise proves nothing about
//! its cause, so it only leads to a comparison or to a warning.

use swell_records::failing_requests::FailureRate;
use swell_values::units::Millis;

/// The fewest failures in a minute that count as a rise, unless every request fails.
const ERRORS_MIN: u64 = 10;
/// The failures that must be added during a rise.
const ADDED_MIN: u64 = 3;
/// A shorter rise may be the restart of one instance.
const LASTS_MIN: Millis = Millis::from_secs(3);

/// Whether the share of failures is well above the `usual` one: three times as high, but at least
/// one percentage point and at most twenty higher.
pub(crate) fn is_elevated(rate: FailureRate, usual: FailureRate) -> bool {
    rate.share() > usual.share() + (2.0 * usual.share()).clamp(0.01, 0.2)
}

/// Whether failures are elevated, or higher by half and by four standard deviations. The latter
/// finds one broken route among the usual failures of all others.
pub(crate) fn has_risen(rate: FailureRate, usual: FailureRate) -> bool {
    let expected = usual.share() * rate.requests as f64;
    let excess = rate.errors as f64 - expected;
    // The usual rate was measured too, and has its own variance.
    let variance = expected * (1.0 + rate.requests as f64 / usual.requests.max(1) as f64);
    let is_large = excess > (expected / 2.0).max(rate.requests as f64 * 0.005);
    is_elevated(rate, usual) || is_large && excess * excess > 16.0 * variance
}

/// Follows the failures of the last minute from one reading to the next. Those figures stay high
/// for a minute after an outage, so only added failures show that it continues.
#[derive(Debug, Clone, Default)]
pub struct Rise {
    last_errors: u64,
    since: Option<Millis>,
    added: u64,
}

impl Rise {
    /// Takes a reading at the monotonic time `now`, and returns whether it confirms a rise.
    pub(crate) fn is_confirmed(
        &mut self,
        recent: FailureRate,
        usual: FailureRate,
        now: Millis,
    ) -> bool {
        let added = recent.errors.saturating_sub(self.last_errors);
        self.last_errors = recent.errors;
        // On a quiet site, the failures of several minutes add up.
        if recent.requests == 0 {
            return false;
        }

        let are_enough = recent.errors >= ERRORS_MIN.min(recent.requests);
        if !are_enough || !has_risen(recent, usual) {
            self.since = None;
            return false;
        }
        let Some(since) = self.since else {
            self.since = Some(now);
            self.added = 1;
            return false;
        };

        self.added = self.added.saturating_add(added);
        let has_lasted = now.0.saturating_sub(since.0) >= LASTS_MIN.0;
        let is_confirmed = has_lasted && added > 0 && self.added >= ADDED_MIN;
        if is_confirmed {
            self.since = None;
        }
        is_confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The index of the first reading that confirms a rise. Readings are two seconds apart.
    fn confirmed_at(usual_errors: u64, readings: &[[u64; 2]]) -> Option<usize> {
        let usual = FailureRate { requests: 1000, errors: usual_errors };
        let mut rise = Rise::default();
        let mut now = Millis(0);
        readings.iter().position(|&[errors, requests]| {
            now.0 += 2000;
            rise.is_confirmed(FailureRate { requests, errors }, usual, now)
        })
    }

    #[test]
    fn failures_must_go_on_and_exceed_the_usual_rate() {
        let rising = [[30, 1000], [60, 1000], [90, 1000]];
        assert_eq!(confirmed_at(0, &rising), Some(2));
        assert_eq!(confirmed_at(50, &rising), None);
        assert_eq!(confirmed_at(0, &[[30, 1000], [90, 1000], [90, 1000], [90, 1000]]), None);
    }

    #[test]
    fn rare_route_shows_among_the_usual_failures() {
        let minute = |errors| FailureRate { requests: 2400, errors };
        assert!(has_risen(minute(84), minute(36)) && !has_risen(minute(60), minute(36)));
    }

    #[test]
    fn three_failures_in_a_row_are_a_rise_on_a_quiet_site() {
        assert_eq!(confirmed_at(0, &[[1, 1], [0, 0], [1, 1], [2, 2]]), Some(3));
        assert_eq!(confirmed_at(0, &[[1, 1], [0, 1], [1, 1], [2, 2]]), None);
    }
}

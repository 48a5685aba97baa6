//! Limits how often a subscriber of the feed is woken. On a busy server, waking a subscriber for
//! each batch would cost more than the subscriber's work does.

use std::time::Duration;

use tokio::time::Instant;

/// Minimum average interval between two wake-ups.
const EVERY: Duration = Duration::from_millis(5);

/// Maximum idle time that is saved up as a burst allowance. After such a pause, twenty batches each
/// wake a subscriber at once, so the steps of a deploy on a quiet server are not delayed. On a busy
/// server each batch waits for up to [`EVERY`].
const BURST: Duration = Duration::from_millis(100);

/// The rate limit on one subscriber's wake-ups. It uses the generic cell rate algorithm.
pub(super) struct WakeLimit {
    /// The time at which the wake-ups so far would have ended, had they come at intervals of
    /// [`EVERY`].
    paid_at: Instant,
}

impl WakeLimit {
    pub fn new(now: Instant) -> Self {
        Self { paid_at: now }
    }

    /// The earliest time for the next wake-up, or `None` if it may happen now.
    pub fn next_at(&self, now: Instant) -> Option<Instant> {
        (self.paid_at > now + BURST).then(|| self.paid_at - BURST)
    }

    pub fn count(&mut self, now: Instant) {
        self.paid_at = self.paid_at.max(now) + EVERY;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriber_is_woken_at_once_after_each_quiet_time_and_at_the_rate_after_that() {
        let mut now = Instant::now();
        let mut limit = WakeLimit::new(now);
        for quiet in [Duration::ZERO, BURST + EVERY, Duration::from_secs(3600)] {
            now += quiet;
            let mut waits = Vec::new();
            for _ in 0..100 {
                let at = limit.next_at(now).unwrap_or(now);
                waits.push(at - now);
                now = at;
                limit.count(now);
            }
            assert_eq!(waits, [[Duration::ZERO; 21].as_slice(), &[EVERY; 79]].concat());
        }
    }
}

//! How often a subscriber of the feed is woken. Waking it for each batch would cost a busy server
//! more than the subscriber's work does. Knows nothing of the feed.

use std::time::Duration;

use tokio::time::Instant;

/// The least time between two wake-ups, on average.
const EVERY: Duration = Duration::from_millis(5);

/// So much of a quiet time is saved up: the twenty batches after it wake a subscriber at once, so
/// the steps of a deploy on a quiet server wait for nothing. On a busy one each waits up to
/// [`EVERY`].
const BURST: Duration = Duration::from_millis(100);

/// The wake-ups of one subscriber (the generic cell rate algorithm).
pub(super) struct WakeLimit {
    /// When those so far would have ended at one in [`EVERY`].
    paid_at: Instant,
}

impl WakeLimit {
    pub fn new(now: Instant) -> Self {
        Self { paid_at: now }
    }

    /// The time before which the next wake-up must not be; `None` if it may be now.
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

//! The minimum rate of a transfer. Each byte earns time, but only a limited amount can be saved up,
//! so a fast start does not pay for a long trickle.

use std::time::Duration;

use tokio::time::Instant;

use swell_values::units::ByteSize;

/// The time by which a transfer must move again.
#[derive(Debug)]
pub struct Pace {
    per_second: ByteSize,
    allowance: Duration,
    deadline: Instant,
}

impl Pace {
    /// Starts a transfer that may fall behind the rate `per_second` by `allowance`.
    pub fn new(per_second: ByteSize, allowance: Duration, now: Instant) -> Self {
        Self { per_second, allowance, deadline: now + allowance }
    }

    /// When the transfer counts as too slow.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Credits transferred bytes.
    pub fn advance(&mut self, bytes: usize, now: Instant) {
        let earned_us = (bytes as u64 * 1_000_000).checked_div(self.per_second.0);
        let earned = earned_us.map_or(self.allowance, Duration::from_micros);
        self.deadline = (self.deadline.max(now) + earned).min(now + self.allowance);
    }

    /// Restores the whole allowance, after a pause that the client did not cause.
    pub fn restart(&mut self, now: Instant) {
        self.deadline = now + self.allowance;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which a transfer is too slow, if it begins with a megabyte.
    fn fails_at(rate_min: u64, bytes_per_second: usize) -> Option<u64> {
        let start = Instant::now();
        let mut pace = Pace::new(ByteSize(rate_min), Duration::from_secs(30), start);
        pace.advance(1 << 20, start);
        (1..1000).find(|second| {
            let now = start + Duration::from_secs(*second);
            let is_late = now > pace.deadline();
            pace.advance(bytes_per_second, now);
            is_late
        })
    }

    #[test]
    fn only_a_transfer_below_the_rate_runs_out_of_time() {
        assert_eq!(fails_at(100, 1), Some(31));
        assert_eq!(fails_at(100, 50), Some(60));
        assert_eq!(fails_at(100, 100), None);
        assert_eq!(fails_at(0, 1), None);
    }
}

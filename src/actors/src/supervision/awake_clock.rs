//! A clock that advances only while this process runs. While the process is stopped, or its machine
//! is suspended or starved, it can neither receive messages nor watch anything. That time must not
//! count as a machine's silence, nor toward a rollout's bake.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Maximum time that is counted between two readings. Every server reads the clock once a second
/// (`gateway_sessions`).
const GAP_MAX: Duration = Duration::from_secs(5);

static CLOCK: Mutex<Clock> = Mutex::new(Clock { read_at: None, awake: Duration::ZERO });

struct Clock {
    read_at: Option<Instant>,
    awake: Duration,
}

impl Clock {
    fn read(&mut self, now: Instant) -> Duration {
        let passed =
            self.read_at.map_or(Duration::ZERO, |before| now.saturating_duration_since(before));
        self.read_at = Some(now);
        self.awake += passed.min(GAP_MAX);
        self.awake
    }
}

/// How long this process has run, since an arbitrary moment.
pub(crate) fn now() -> Duration {
    CLOCK.lock().read(Instant::now())
}

/// Like [`now`], for timing grace periods. A test can make it run faster.
pub(crate) fn for_policies() -> Duration {
    now() * swell_system::crash::policy_speed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_in_which_the_process_was_stopped_does_not_count() {
        let start = Instant::now();
        let mut clock = Clock { read_at: None, awake: Duration::ZERO };
        for second in 0..=60 {
            assert_eq!(
                clock.read(start + Duration::from_secs(second)),
                Duration::from_secs(second)
            );
        }
        assert_eq!(
            clock.read(start + Duration::from_secs(3600)),
            Duration::from_secs(60) + GAP_MAX
        );
    }
}

//! Computes how long an agent waits before it reconnects. Pure.

use std::time::Duration;

use swell_values::units::Millis;

/// The longest wait that a server may ask for.
const RETRY_AFTER_MAX: Millis = Millis::from_secs(600);

/// The shortest wait as a fraction of the longest, so that no agent retries in a tight loop.
const WAIT_PART_MIN: f64 = 0.05;

/// The bounds of the reconnect delay. Each delay is random, so that a fleet does not reconnect all
/// at once: full jitter (Brooker, *Exponential Backoff and Jitter*, 2015). The methods take
/// `random` from 0 to 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReconnectDelay {
    /// Longest wait just after a session was lost.
    pub first: Millis,
    /// Longest wait after any length of outage.
    pub most: Millis,
}

impl ReconnectDelay {
    /// The bounds for agents. If 50,000 agents lose their sessions at once, they reconnect at
    /// 10,000 per second, or about twice that after an outage of a few seconds. Each is back before
    /// its target counts as lost.
    pub const AGENT: Self = Self { first: Millis::from_secs(5), most: Millis::from_secs(45) };

    /// The delay for an agent that has had no session for `away`. The delay is at most `away`,
    /// clamped to the bounds.
    ///
    /// It does not grow with the number of tries. In a large fleet some agents draw several short
    /// delays in a row, and they would then stay away for most of a minute after a two-second
    /// outage.
    pub fn after_loss(self, away: Duration, random: f64) -> Duration {
        spread(away.max(self.first.as_duration()).min(self.most.as_duration()), random)
    }

    /// The delay after a busy server has asked the agent to come back after `retry_after`.
    pub fn after_busy(self, retry_after: Millis, random: f64) -> Duration {
        let retry_after = retry_after.min(RETRY_AFTER_MAX);
        retry_after.as_duration() + spread(retry_after.max(self.first).as_duration(), random)
    }

    /// The delay after a refusal that only an operator can resolve.
    pub fn after_refusal(self, random: f64) -> Duration {
        let half = self.most.as_duration() / 2;
        half + spread(half, random)
    }
}

fn spread(most: Duration, random: f64) -> Duration {
    most.mul_f64(random.max(WAIT_PART_MIN))
}

#[cfg(test)]
mod tests {
    use swell_records::fleet::TARGET_GRACE;

    use super::*;
    use crate::Client;

    const SECOND: Duration = Duration::from_secs(1);
    const AGENT: ReconnectDelay = ReconnectDelay::AGENT;

    #[test]
    fn lost_session_is_retried_anywhere_within_the_backoff() {
        assert_eq!(AGENT.after_loss(Duration::ZERO, 0.5), SECOND.mul_f64(2.5));
        assert_eq!(AGENT.after_loss(Duration::ZERO, 0.0), SECOND / 4, "no agent spins");
        assert_eq!(AGENT.after_loss(SECOND * 20, 0.5), SECOND * 10);
        assert_eq!(AGENT.after_loss(Duration::MAX, 1.0), SECOND * 45);
    }

    #[test]
    fn agent_is_back_before_its_target_counts_as_lost() {
        let longest = AGENT.after_loss(Duration::MAX, 1.0);
        assert!(longest + 2 * Client::AGENT.step_timeout < TARGET_GRACE.as_duration());
    }

    #[test]
    fn fleet_that_lost_its_sessions_comes_back_evenly() {
        let mut seconds = [0_u32; 5];
        for agent in 0..50_000 {
            let wait = AGENT.after_loss(Duration::ZERO, f64::from(agent) / 50_000.0);
            seconds[(wait.as_secs() as usize).min(4)] += 1;
        }
        assert!(seconds.iter().all(|agents| (9_000..=11_000).contains(agents)), "{seconds:?}");
    }

    #[test]
    fn whole_fleet_is_back_soon_after_a_short_outage() {
        let mut random = fastrand::Rng::with_seed(1);
        for (outage, within) in [(3, 8), (10, 20)] {
            let back = |_| {
                let mut away = Duration::ZERO;
                while away < SECOND * outage {
                    away += AGENT.after_loss(away, random.f64());
                }
                away
            };
            let last = (0..50_000).map(back).max();
            assert!(last <= Some(SECOND * within), "{last:?} after an outage of {outage} s");
        }
    }

    #[test]
    fn busy_server_is_left_alone_as_long_as_it_asks() {
        for random in [0.0, 0.5, 1.0] {
            let wait = AGENT.after_busy(Millis::from_secs(20), random);
            assert!((20 * SECOND..=40 * SECOND).contains(&wait), "{wait:?}");
        }
        assert_eq!(
            AGENT.after_busy(Millis(0), 1.0),
            5 * SECOND,
            "spread also when it asks for nothing"
        );
        assert!(
            AGENT.after_busy(Millis(u64::MAX), 1.0) <= 2 * RETRY_AFTER_MAX.as_duration(),
            "bounded"
        );
    }
}

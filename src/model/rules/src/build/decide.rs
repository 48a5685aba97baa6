//! Decides when an attempt is lost: its runner did not acknowledge it, no longer has it, or has
//! been silent for too long.

use swell_records::build::{ACKNOWLEDGE_WITHIN, Attempt, LossReason, RUNNER_GRACE};
use swell_values::units::Millis;

/// Last heartbeat of a runner, as far as it concerns one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastHeartbeat {
    /// The heartbeat listed the attempt.
    WithAttempt,
    /// The heartbeat did not list the attempt.
    WithoutAttempt,
    /// The heartbeat is overdue. The value is the time since the last one.
    Missing(Millis),
}

/// Decides whether `attempt` is lost. `watched` is how long the current leader has observed the
/// attempt. It ensures that a new leader gives every runner the full grace period.
pub fn lost(attempt: &Attempt, heartbeat: LastHeartbeat, watched: Millis) -> Option<LossReason> {
    match heartbeat {
        LastHeartbeat::WithAttempt => None,
        _ if watched < ACKNOWLEDGE_WITHIN => None,
        LastHeartbeat::Missing(silent) if silent.min(watched) < RUNNER_GRACE => None,
        LastHeartbeat::Missing(_) => Some(LossReason::RunnerSilent),
        LastHeartbeat::WithoutAttempt if attempt.acknowledged => Some(LossReason::NotOnRunner),
        LastHeartbeat::WithoutAttempt => Some(LossReason::NotAcknowledged),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_values::units::Timestamp;

    use super::*;

    fn attempt(acknowledged: bool) -> Attempt {
        Attempt {
            number: 1,
            runner: "r1".parse().unwrap(),
            assigned_at: Timestamp(0),
            acknowledged,
            phases: Vec::new(),
            unisolated: None,
            facts: Default::default(),
            built: None,
            built_others: Default::default(),
            unusable_image: None,
            log: None,
            end: None,
            ended_at: None,
        }
    }

    #[test]
    fn attempt_is_lost_when_its_runner_does_not_take_it_or_stays_silent_beyond_the_grace() {
        let lost = |acknowledged, heartbeat, watched| {
            lost(&attempt(acknowledged), heartbeat, Millis(watched))
        };
        assert_eq!(lost(true, LastHeartbeat::WithAttempt, 3_600_000), None);
        assert_eq!(lost(false, LastHeartbeat::WithoutAttempt, 4_999), None);
        assert_eq!(
            lost(false, LastHeartbeat::WithoutAttempt, 5_000),
            Some(LossReason::NotAcknowledged)
        );
        assert_eq!(lost(true, LastHeartbeat::WithoutAttempt, 5_000), Some(LossReason::NotOnRunner));
        assert_eq!(lost(true, LastHeartbeat::Missing(Millis(29_999)), 60_000), None);
        assert_eq!(
            lost(true, LastHeartbeat::Missing(Millis(60_000)), 29_999),
            None,
            "a new leader gives the whole grace"
        );
        assert_eq!(
            lost(true, LastHeartbeat::Missing(Millis(30_000)), 30_000),
            Some(LossReason::RunnerSilent)
        );
    }
}

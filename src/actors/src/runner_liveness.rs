//! Last heartbeats of runners, by [`awake_clock`] of this server. Kept in memory only: a new leader has none and gives every runner the
//! whole grace.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use super::awake_clock;
use swell_model::{
    build::{decide::LastHeartbeat, messages::RUNNER_HEARTBEAT_EVERY},
    ids::{BuildId, RunnerName},
    units::Millis,
};

/// Interval between heartbeats of a runner, which list its attempts.
pub(super) const HEARTBEAT_EVERY: Duration = Duration::from_millis(RUNNER_HEARTBEAT_EVERY.0);

#[derive(Debug, Clone)]
struct Heartbeat {
    at: Duration,
    attempts: BTreeSet<(BuildId, u32)>,
    accepts_work: bool,
    /// Whether the session that it came with is still open.
    is_connected: bool,
}

/// The last heartbeat of each runner.
#[derive(Debug)]
pub(super) struct RunnerLiveness {
    since: Duration,
    heartbeats: Mutex<BTreeMap<RunnerName, Heartbeat>>,
}

impl RunnerLiveness {
    /// Without a heartbeat of any runner.
    pub fn new() -> Self {
        Self { since: awake_clock::now(), heartbeats: Mutex::new(BTreeMap::new()) }
    }

    /// Records a heartbeat of `runner` with its `attempts`. A runner that does not accept work is assigned no others.
    pub fn heartbeat(&self, runner: &RunnerName, attempts: BTreeSet<(BuildId, u32)>, accepts_work: bool) {
        let mut heartbeats = self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner);
        heartbeats.insert(runner.clone(), Heartbeat { at: awake_clock::now(), attempts, accepts_work, is_connected: true });
    }

    /// Records that the session of `runner` has ended: it is assigned nothing, and the grace of its attempts runs.
    pub fn disconnect(&self, runner: &RunnerName) {
        if let Some(last) = self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner).get_mut(runner) {
            (last.is_connected, last.accepts_work) = (false, false);
        }
    }

    /// Returns the last heartbeat of `runner`, as far as it concerns `attempt`.
    pub fn last_heartbeat(&self, runner: &RunnerName, attempt: (BuildId, u32)) -> LastHeartbeat {
        let heartbeats = self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner);
        match heartbeats.get(runner) {
            None => LastHeartbeat::Missing(millis(awake_clock::now().saturating_sub(self.since))),
            Some(last) if !last.is_connected => LastHeartbeat::Missing(millis(awake_clock::now().saturating_sub(last.at))),
            Some(last) if last.attempts.contains(&attempt) => match awake_clock::now().saturating_sub(last.at) {
                silent if silent > HEARTBEAT_EVERY * 2 => LastHeartbeat::Missing(millis(silent)),
                _ => LastHeartbeat::WithAttempt,
            },
            Some(_) => LastHeartbeat::WithoutAttempt,
        }
    }

    /// Returns the runners that accept work, with a heartbeat within three intervals.
    pub fn available(&self) -> BTreeSet<RunnerName> {
        let heartbeats = self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner);
        let now = awake_clock::now();
        let is_available = |last: &Heartbeat| last.accepts_work && now.saturating_sub(last.at) <= HEARTBEAT_EVERY * 3;
        heartbeats.iter().filter(|(_, last)| is_available(last)).map(|(name, _)| name.clone()).collect()
    }
}

fn millis(length: Duration) -> Millis {
    Millis(length.as_millis() as u64)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn runner_whose_session_ended_is_left_out_and_has_the_grace_also_for_what_it_never_listed() {
        let (liveness, runner) = (RunnerLiveness::new(), "r1".parse().unwrap());
        liveness.heartbeat(&runner, BTreeSet::new(), true);
        liveness.disconnect(&runner);
        assert_eq!(liveness.available(), BTreeSet::new());
        assert!(matches!(liveness.last_heartbeat(&runner, (BuildId(1), 1)), LastHeartbeat::Missing(_)));
    }

    #[test]
    fn runner_that_accepts_no_work_keeps_its_attempts_and_is_left_out() {
        let (liveness, runner, attempt) = (RunnerLiveness::new(), "r1".parse().unwrap(), (BuildId(1), 1));
        liveness.heartbeat(&runner, [attempt].into(), false);
        assert_eq!(liveness.available(), BTreeSet::new());
        assert_eq!(liveness.last_heartbeat(&runner, attempt), LastHeartbeat::WithAttempt);
        liveness.heartbeat(&runner, [attempt].into(), true);
        assert_eq!(liveness.available(), [runner].into());
    }
}

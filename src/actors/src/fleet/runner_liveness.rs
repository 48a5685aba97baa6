//! The last heartbeats of the runners on all servers, timed by this server's [`awake_clock`]. Every
//! server keeps them in memory, so that a new leader can assign builds immediately. A new leader
//! still gives every attempt the full grace period.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::supervision::awake_clock;
use swell_records::build::RUNNER_GRACE;
use swell_rules::build::decide::LastHeartbeat;
use swell_values::{
    ids::{BuildId, RunnerName},
    units::Millis,
};
use swell_wire::build::messages::RUNNER_HEARTBEAT_EVERY;

/// Interval between a runner's heartbeats. Each heartbeat lists the runner's attempts.
pub(crate) const HEARTBEAT_EVERY: Duration = Duration::from_millis(RUNNER_HEARTBEAT_EVERY.0);

#[derive(Debug, Clone)]
struct Heartbeat {
    at: Duration,
    attempts: BTreeSet<(BuildId, u32)>,
    accepts_work: bool,
    /// Whether the session that delivered this heartbeat is still open.
    is_connected: bool,
}

/// The last heartbeat of a connected runner, as its server relays it. It carries an age instead of
/// a time, because servers share no clock.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RelayedHeartbeat {
    age: Duration,
    attempts: BTreeSet<(BuildId, u32)>,
    accepts_work: bool,
}

/// One runner's last heartbeat at each server. The key `None` is this server.
type ByServer = BTreeMap<Option<u64>, Heartbeat>;

/// The last heartbeat of each runner.
#[derive(Debug)]
pub(crate) struct RunnerLiveness {
    since: Duration,
    heartbeats: Mutex<BTreeMap<RunnerName, ByServer>>,
}

impl RunnerLiveness {
    /// Creates a record without any heartbeats.
    pub fn new() -> Self {
        Self { since: awake_clock::now(), heartbeats: Mutex::new(BTreeMap::new()) }
    }

    /// Records a heartbeat of `runner` with its `attempts`. A runner that does not accept work gets
    /// no further attempts.
    pub fn heartbeat(
        &self,
        runner: &RunnerName,
        attempts: BTreeSet<(BuildId, u32)>,
        accepts_work: bool,
    ) {
        let heartbeat =
            Heartbeat { at: awake_clock::now(), attempts, accepts_work, is_connected: true };
        self.heartbeats().entry(runner.clone()).or_default().insert(None, heartbeat);
    }

    /// Records that the session of `runner` has ended. The runner gets no further attempts, and the
    /// grace period of its current ones runs.
    pub fn disconnect(&self, runner: &RunnerName) {
        if let Some(last) =
            self.heartbeats().get_mut(runner).and_then(|servers| servers.get_mut(&None))
        {
            last.is_connected = false;
        }
    }

    /// The runners that are connected to this server.
    pub fn status(&self) -> BTreeMap<RunnerName, RelayedHeartbeat> {
        let now = awake_clock::now();
        let relayed = |(runner, servers): (&RunnerName, &ByServer)| {
            let Heartbeat { at, attempts, accepts_work, .. } =
                servers.get(&None).filter(|last| last.is_connected)?.clone();
            Some((
                runner.clone(),
                RelayedHeartbeat { age: now.saturating_sub(at), attempts, accepts_work },
            ))
        };
        self.heartbeats().iter().filter_map(relayed).collect()
    }

    /// Merges the [`status`](Self::status) of another server. Sessions that it no longer lists
    /// count as ended.
    pub fn mirror(&self, server: u64, runners: BTreeMap<RunnerName, RelayedHeartbeat>) {
        let mut heartbeats = self.heartbeats();
        let now = awake_clock::now();
        heartbeats.retain(|_, servers| {
            servers.entry(Some(server)).and_modify(|last| last.is_connected = false);
            // A heartbeat that is older than the grace period is equivalent to none, so drop it.
            servers.retain(|_, last| {
                last.is_connected || now.saturating_sub(last.at) <= RUNNER_GRACE.as_duration()
            });
            !servers.is_empty()
        });

        for (runner, RelayedHeartbeat { age, attempts, accepts_work }) in runners {
            let heartbeat = Heartbeat {
                at: now.saturating_sub(age),
                attempts,
                accepts_work,
                is_connected: true,
            };
            heartbeats.entry(runner).or_default().insert(Some(server), heartbeat);
        }
    }

    /// The lowest id of another server that has a session with `runner`.
    pub fn other_server(&self, runner: &RunnerName) -> Option<u64> {
        self.heartbeats()
            .get(runner)?
            .iter()
            .find_map(|(server, last)| if last.is_connected { *server } else { None })
    }

    /// Returns the last heartbeat of `runner`, as far as it concerns `attempt`.
    pub fn last_heartbeat(&self, runner: &RunnerName, attempt: (BuildId, u32)) -> LastHeartbeat {
        match self.heartbeats().get(runner).and_then(newest) {
            None => LastHeartbeat::Missing(millis(awake_clock::now().saturating_sub(self.since))),
            Some(last) if !last.is_connected => {
                LastHeartbeat::Missing(millis(awake_clock::now().saturating_sub(last.at)))
            }
            Some(last) if last.attempts.contains(&attempt) => match awake_clock::now()
                .saturating_sub(last.at)
            {
                silent if silent > HEARTBEAT_EVERY * 2 => LastHeartbeat::Missing(millis(silent)),
                _ => LastHeartbeat::WithAttempt,
            },
            Some(_) => LastHeartbeat::WithoutAttempt,
        }
    }

    /// Returns the runners that are [`connected`](Self::connected) and accept work.
    pub fn available(&self) -> BTreeSet<RunnerName> {
        self.connected_with(|last| last.accepts_work)
    }

    /// Returns the runners that have a session, with a heartbeat within three intervals.
    pub fn connected(&self) -> BTreeSet<RunnerName> {
        self.connected_with(|_| true)
    }

    fn connected_with(&self, condition: fn(&Heartbeat) -> bool) -> BTreeSet<RunnerName> {
        let heartbeats = self.heartbeats();
        let now = awake_clock::now();
        let is_wanted = |last: &Heartbeat| {
            last.is_connected
                && condition(last)
                && now.saturating_sub(last.at) <= HEARTBEAT_EVERY * 3
        };
        heartbeats
            .iter()
            .filter(|(_, servers)| newest(servers).is_some_and(is_wanted))
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn heartbeats(&self) -> MutexGuard<'_, BTreeMap<RunnerName, ByServer>> {
        self.heartbeats.lock()
    }
}

fn newest(servers: &ByServer) -> Option<&Heartbeat> {
    servers.values().max_by_key(|last| (last.is_connected, last.at))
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
        let liveness = RunnerLiveness::new();
        let runner = "r1".parse().unwrap();
        liveness.heartbeat(&runner, BTreeSet::new(), true);
        liveness.disconnect(&runner);
        assert_eq!(liveness.available(), BTreeSet::new());
        assert!(matches!(
            liveness.last_heartbeat(&runner, (BuildId(1), 1)),
            LastHeartbeat::Missing(_)
        ));
    }

    #[test]
    fn runner_that_accepts_no_work_keeps_its_attempts_and_is_left_out() {
        let liveness = RunnerLiveness::new();
        let runner = "r1".parse().unwrap();
        let attempt = (BuildId(1), 1);
        liveness.heartbeat(&runner, [attempt].into(), false);
        assert_eq!(liveness.available(), BTreeSet::new());
        assert_eq!(liveness.last_heartbeat(&runner, attempt), LastHeartbeat::WithAttempt);
        assert!(liveness.connected().contains(&runner));
        liveness.heartbeat(&runner, [attempt].into(), true);
        assert_eq!(liveness.available(), [runner].into());
    }

    #[test]
    fn runner_of_another_server_is_available_until_that_is_silent_and_again_when_it_has_moved() {
        let leader = RunnerLiveness::new();
        let follower = RunnerLiveness::new();
        let runner = "r1".parse().unwrap();
        let attempt = (BuildId(1), 1);
        follower.heartbeat(&runner, [attempt].into(), true);
        leader.mirror(2, follower.status());
        assert_eq!((leader.other_server(&runner), leader.available().len()), (Some(2), 1));
        assert!(leader.status().is_empty(), "hearsay is not passed on");

        leader.mirror(2, BTreeMap::new());
        assert_eq!((leader.other_server(&runner), leader.available().len()), (None, 0));
        assert!(
            matches!(leader.last_heartbeat(&runner, attempt), LastHeartbeat::Missing(silent) if silent < RUNNER_GRACE)
        );

        leader.mirror(3, follower.status());
        leader.mirror(2, BTreeMap::new());
        assert_eq!(leader.last_heartbeat(&runner, attempt), LastHeartbeat::WithAttempt);
    }
}

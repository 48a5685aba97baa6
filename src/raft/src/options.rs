//! Options of a node: its folder, its id, and how it is tuned.

use std::{path::PathBuf, time::Duration};

/// Election time-outs without a leader after which a server is out of touch. An election, and a
/// second one, end sooner.
const IN_TOUCH_TIMEOUTS: u32 = 6;
/// The same however long the time-out is: less than a proposal waits, so that its error says that
/// there is no leader.
const IN_TOUCH_SILENCE_MAX: Duration = Duration::from_secs(8);

/// Options of a node. [`Options::new`] sets all but the folder and the id to their defaults.
#[derive(Debug, Clone)]
pub struct Options {
    /// Folder of the node's log, state, events and snapshots. Created when it does not exist; one
    /// node a folder.
    pub data_dir: PathBuf,
    /// From 1. Never reused for another node.
    pub node_id: u64,
    /// How long a proposal may take until it is applied. 10 s: longer than an election.
    pub propose_timeout: Duration,
    /// Most proposals that wait to be grouped into a log entry; further ones are refused as busy.
    /// 4,096: about a second's work of one disk.
    pub waiting_max: usize,
    /// Most proposals in one log entry. 256.
    pub group_commands_max: usize,
    /// Most bytes of proposals in one log entry (a larger one goes alone). 1 MiB.
    pub group_bytes_max: usize,
    /// Interval of a leader's heartbeats. 100 ms.
    pub heartbeat: Duration,
    /// Time without a heartbeat after which others elect a new leader; sooner where its port
    /// refuses connections. An election that fails is repeated after once to twice this. 500 ms.
    pub election_timeout_min: Duration,
    /// Log entries between two snapshots. 20,000.
    pub snapshot_every_entries: u64,
    /// Most bytes of entries between two snapshots. The log has about twice as many at most,
    /// counted since the start. 256 MiB.
    pub snapshot_every_bytes: usize,
    /// Log entries kept although a snapshot covers them, so that a server that was away briefly
    /// need not fetch it. 5,000; also how many are purged at once, since purging often slows
    /// RocksDB down.
    pub keep_entries: u64,
    /// Most bytes of applied changes, by the size of their records in state, that wait for a
    /// follower such as a projection; in memory they take about three times as much. One that is
    /// further behind starts over, and while one starts, applying waits for it beyond this bound.
    /// 128 MiB: some 20 s of the largest wave.
    pub feed_bytes_max: usize,
}

impl Options {
    /// The defaults for a folder and an id.
    pub fn new(data_dir: impl Into<PathBuf>, node_id: u64) -> Self {
        Self {
            data_dir: data_dir.into(),
            node_id,
            propose_timeout: Duration::from_secs(10),
            waiting_max: 4096,
            group_commands_max: 256,
            group_bytes_max: 1 << 20,
            heartbeat: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(500),
            snapshot_every_entries: 20_000,
            snapshot_every_bytes: 256 << 20,
            keep_entries: 5_000,
            feed_bytes_max: 128 << 20,
        }
    }

    /// Sets the election time-out, with five heartbeats in it.
    pub fn with_election_timeout(self, timeout: Duration) -> Self {
        Self { election_timeout_min: timeout, heartbeat: timeout / 5, ..self }
    }

    /// The time without a leader that puts a server out of touch.
    pub(crate) fn silence_max(&self) -> Duration {
        (self.election_timeout_min * IN_TOUCH_TIMEOUTS).min(IN_TOUCH_SILENCE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_is_out_of_touch_after_two_elections_and_before_a_proposal_times_out() {
        for timeout in [500, 1000, 2000].map(Duration::from_millis) {
            let options = Options::new("", 1).with_election_timeout(timeout);
            assert!(
                (3 * timeout..options.propose_timeout).contains(&options.silence_max()),
                "{timeout:?}"
            );
        }
    }
}

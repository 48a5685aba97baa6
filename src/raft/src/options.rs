//! Options of a node: its data directory, its id, and how it is tuned.

use std::{path::PathBuf, time::Duration};

/// Number of election timeouts without a leader after which a server counts as out of touch. Two
/// elections in a row take less time than that.
const IN_TOUCH_TIMEOUTS: u32 = 6;
/// Upper limit on the time until a server counts as out of touch, however long the election timeout
/// is. It is shorter than a proposal's timeout, so that the proposal's error says that there is no
/// leader.
const IN_TOUCH_SILENCE_MAX: Duration = Duration::from_secs(8);

/// Options of a node. [`Options::new`] sets all but the data directory and the id to their
/// defaults.
#[derive(Debug, Clone)]
pub struct Options {
    /// Directory of the node's log, state, events and snapshots. It is created if it does not
    /// exist. Each node needs its own directory.
    pub data_dir: PathBuf,
    /// Id of the node, starting at 1. An id is never reused for another node.
    pub node_id: u64,
    /// Timeout for a proposal to be applied. The default is 10 s, which is longer than an election.
    pub propose_timeout: Duration,
    /// Maximum number of proposals that wait to be grouped into a log entry. Further proposals are
    /// refused as busy. The default is 4,096, about a second's work for one disk.
    pub waiting_max: usize,
    /// Maximum number of proposals in one log entry. The default is 256.
    pub group_commands_max: usize,
    /// Maximum bytes of proposals in one log entry. A larger proposal gets an entry of its own. The
    /// default is 1 MiB.
    pub group_bytes_max: usize,
    /// Interval between a leader's heartbeats. The default is 100 ms.
    pub heartbeat: Duration,
    /// Time without a heartbeat after which the followers elect a new leader. They do so sooner if
    /// the leader's port refuses connections. A failed election is repeated after one to two times
    /// this timeout. The default is 500 ms.
    pub election_timeout_min: Duration,
    /// Number of log entries between two snapshots. The default is 20,000.
    pub snapshot_every_entries: u64,
    /// Maximum bytes of entries between two snapshots, counted since the node started. The log
    /// holds at most about twice as much. The default is 256 MiB.
    pub snapshot_every_bytes: usize,
    /// Number of log entries that are kept although a snapshot covers them, so that a server that
    /// was down briefly need not fetch the snapshot. It is also the number of entries that are
    /// purged at once, since frequent purges slow RocksDB down. The default is 5,000.
    pub keep_entries: u64,
    /// Maximum bytes of applied changes that wait for a subscriber of the feed, such as a
    /// projection. Changes are measured by the size of their records in state, and take about three
    /// times as much in memory.
    ///
    /// A subscriber that falls further behind starts over. While it starts, its changes are kept,
    /// and applying waits for it once they exceed this bound. The default is 128 MiB, about 20 s of
    /// the largest wave.
    pub feed_bytes_max: usize,
    /// Whether the node runs only to receive the converted state. It then accepts the state of
    /// version 0.2.0, and never leads.
    pub awaits_conversion: bool,
}

impl Options {
    /// The default options for a data directory and an id.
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
            awaits_conversion: false,
        }
    }

    /// Sets the election timeout, and the heartbeat interval to a fifth of it.
    pub fn with_election_timeout(self, timeout: Duration) -> Self {
        Self { election_timeout_min: timeout, heartbeat: timeout / 5, ..self }
    }

    /// Time without a leader after which a server counts as out of touch.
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

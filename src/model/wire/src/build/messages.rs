//! Messages of the session between a runner and a server. The server sends assignments. The runner
//! sends heartbeats, and the logs that users are following. Reports and uploads use separate
//! requests.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_records::build::RunnerInfo;
use swell_values::units::{Millis, Timestamp};

use super::assignment::{Assignment, AttemptKey};

/// Interval between heartbeats of a runner whose attempts do not change.
pub const RUNNER_HEARTBEAT_EVERY: Millis = Millis::from_secs(5);

/// Maximum number of live-log readers that one session serves at once.
pub const LOG_READERS_MAX: usize = 256;

/// Target size of a batch of log lines. The batch ends with the first chunk that brings its total
/// [`LogChunk::bytes`] to this size.
pub const LOG_BATCH_BYTES: usize = 128 << 10;

/// Messages from a runner to a server. They do not carry the runner's name, because the server
/// derives it from the runner's token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunnerToServer {
    /// The first frame of a session.
    Hello {
        /// [`PROTOCOL_VERSION`](crate::wire::PROTOCOL_VERSION) of the runner.
        version: u16,
        info: RunnerInfo,
    },
    /// Sent once the runner has acted on the session's first assignments, then on each change and
    /// every [`RUNNER_HEARTBEAT_EVERY`].
    Heartbeat(RunnerStatus),
    /// The single response to a [`ServerToRunner::ReadLog`], sent as soon as a line is available. A
    /// response without lines means that the log has ended.
    Log { reader: u64, chunks: Vec<LogChunk> },
}

/// Tells one runner whether to grow its pool or to leave it, so that the pool fits the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum PoolAdvice {
    #[default]
    Stay,
    /// The pool needs to grow to this total number of runners. A launcher is not included in the
    /// number.
    Grow(u32),
    /// This runner may leave, because no build is waiting for the pool and another runner stays.
    MayLeave,
}

/// The attempts that a runner works on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RunnerStatus {
    pub attempts: BTreeSet<AttemptKey>,
    /// False while the runner deletes attempts that were abandoned while it was disconnected, and
    /// while it leaves its pool.
    pub accepts_work: bool,
}

/// Messages from a server to a runner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerToRunner {
    /// All attempts that the runner should be running. This is the first frame of a session, and is
    /// sent again whenever an attempt is added, is canceled or ends.
    Assignments(Vec<Assignment>),
    /// Assignments that belong to the next [`ServerToRunner::Assignments`], and do not fit into its
    /// frame.
    AssignmentsPart(Vec<Assignment>),
    /// The answer to each heartbeat.
    Heartbeat,
    /// Replaces `Heartbeat` as the answer to each heartbeat if the runner belongs to a pool.
    Pool(PoolAdvice),
    /// Asks for the next batch of a log. A slow reader simply asks later, so no data is queued for
    /// it.
    ReadLog {
        /// Number of the reader within the session.
        reader: u64,
        attempt: AttemptKey,
        /// Byte offset in the raw log at which the reader's first batch begins.
        start: u64,
    },
    /// The reader has stopped following the log.
    CloseLog { reader: u64 },
    /// The server refuses the session. No further frame follows.
    Refused(RunnerRefusal),
}

/// Reason for which a server refuses a runner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunnerRefusal {
    /// Another runner with this name already has a session.
    NameInUse,
    /// The server uses a different protocol version.
    Version { server: u16 },
}

/// Lines of a build's log that were written together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogChunk {
    /// Byte offset in the attempt's raw log.
    pub start: u64,
    /// Byte offset of the next chunk.
    pub end: u64,
    /// Time at which the phase wrote the chunk.
    pub at: Timestamp,
    /// Whether the chunk was written to standard error.
    pub stderr: bool,
    pub phase: String,
    /// The lines, with replacement characters for bytes that are not UTF-8.
    pub text: String,
}

impl LogChunk {
    /// The chunk's size in memory, in bytes.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.phase.len() + self.text.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_counts_against_a_batch_with_each_byte_of_phase_and_text_and_also_when_it_is_empty() {
        let bytes = |phase: &str, text: &str| {
            LogChunk {
                start: 0,
                end: 0,
                at: Timestamp(1),
                stderr: false,
                phase: phase.into(),
                text: text.into(),
            }
            .bytes()
        };
        assert!(bytes("", "") >= 24, "its offsets and its time");
        assert_eq!(bytes("test", "5 €\n"), bytes("", "") + 10);
    }
}

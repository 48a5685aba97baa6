//! Messages of the session between a runner and a server: assignments down, heartbeats up, and the
//! logs that somebody follows. Reports and uploads are requests of their own.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    build::{
        Resources,
        assignment::{Assignment, AttemptKey},
    },
    units::{Millis, Timestamp},
};

/// Interval between heartbeats of a runner whose attempts do not change.
pub const RUNNER_HEARTBEAT_EVERY: Millis = Millis::from_secs(5);

/// The most readers of live logs that one session serves at once.
pub const LOG_READERS_MAX: usize = 256;

/// A batch of log lines ends with the chunk with which it reaches this many [`LogChunk::bytes`].
pub const LOG_BATCH_BYTES: usize = 128 << 10;

/// Messages of a runner. None has its name, which follows from its token.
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
    /// The one answer to a [`ServerToRunner::ReadLog`], as soon as there is a line. Without lines,
    /// the log has ended.
    Log { reader: u64, chunks: Vec<LogChunk> },
}

/// The facts that a runner states about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunnerInfo {
    /// Capacity offered to the scheduler; a build that asks for more is never assigned there.
    pub resources: Resources,
    /// Architecture of its processors, such as `x86_64`.
    pub arch: String,
    /// Whether it has a scale hook.
    pub is_pooled: bool,
    /// Whether it takes no builds. Its resources are then those of each machine that its scale hook
    /// starts.
    pub is_launcher: bool,
}

/// A simulated runner, which has nothing but resources.
impl From<Resources> for RunnerInfo {
    fn from(resources: Resources) -> Self {
        Self { resources, arch: "none".to_owned(), is_pooled: false, is_launcher: false }
    }
}

/// Tells one runner whether to grow its pool or to leave it, so that the pool fits the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum PoolAdvice {
    #[default]
    Stay,
    /// The pool needs this many runners in all, more than it has. A launcher does not count itself.
    Grow(u32),
    /// No build waits for the pool, and another runner stays.
    MayLeave,
}

/// The attempts that a runner works on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RunnerStatus {
    pub attempts: BTreeSet<AttemptKey>,
    /// False while it deletes attempts that were given up in its absence, and while it leaves its
    /// pool.
    pub accepts_work: bool,
}

/// Messages of a server to a runner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerToRunner {
    /// All that should run there. The first frame of a session, and sent again when an attempt is
    /// added, canceled or over.
    Assignments(Vec<Assignment>),
    /// The answer to each heartbeat.
    Heartbeat,
    /// The answer to each heartbeat of a runner that belongs to a pool, in the place of
    /// `Heartbeat`.
    Pool(PoolAdvice),
    /// Asks for the next batch of a log. A slow reader asks later, so nothing is queued for it.
    ReadLog {
        /// Number of the reader within the session.
        reader: u64,
        attempt: AttemptKey,
        /// Byte of the raw log at which the reader's first batch begins.
        start: u64,
    },
    /// The reader has left.
    CloseLog { reader: u64 },
    /// The last frame of a session that the server does not serve.
    Refused(RunnerRefusal),
}

/// Reason for which a server refuses a runner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunnerRefusal {
    /// A runner of this name has a session.
    NameInUse,
    /// The server speaks another version of these messages.
    Version { server: u16 },
}

/// Lines of a build's log that were written together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogChunk {
    /// Byte offset in the attempt's raw log.
    pub start: u64,
    /// Byte offset of the next chunk.
    pub end: u64,
    /// Time at which the phase wrote it.
    pub at: Timestamp,
    /// Whether it was written to standard error.
    pub stderr: bool,
    pub phase: String,
    /// The lines, with replacement characters for bytes that are not UTF-8.
    pub text: String,
}

impl LogChunk {
    /// The memory that it takes, in bytes.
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

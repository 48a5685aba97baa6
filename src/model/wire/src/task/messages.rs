//! Messages between servers and agents about the runs of tasks. The session only notifies an agent
//! that its target has a run. Every request that decides something goes over HTTP and sees the
//! latest state.

use serde::{Deserialize, Serialize};
use swell_records::task::{Input, TaskExit, TaskRun};
use swell_values::{ids::TaskId, units::Millis};

use crate::desired::DesiredRelease;

/// The maximum number of bytes kept of a run's output. The newest bytes are kept.
pub const OUTPUT_BYTES_MAX: usize = 512 << 10;
/// The most bytes of output in one answer.
pub const OUTPUT_PAGE_BYTES: usize = 32 << 10;
/// The most bytes of input in one request.
pub const INPUT_BYTES_MAX: usize = 16 << 10;

/// An open run, as the session of its target lists it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedTask {
    pub id: TaskId,
    pub attempt: u32,
    pub is_stopping: bool,
}

impl AssignedTask {
    /// The entry for `run`, with the number of its target. None unless that target has something to
    /// do or to report.
    pub fn of(run: &TaskRun) -> Option<(u32, Self)> {
        let is_awaited =
            run.is_open() && run.exit.as_ref().is_none_or(|exit| *exit == TaskExit::TargetLost);
        let assigned = Self { id: run.id, attempt: run.attempt, is_stopping: run.is_stopping };
        if is_awaited { Some((run.target_index()?, assigned)) } else { None }
    }
}

/// Everything that an agent needs for an attempt, except the values of secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    /// The release, with the task as its only service.
    pub release: DesiredRelease,
    pub timeout: Millis,
    pub input: Option<Input>,
    /// Whether a person requested the run, which the target's policy may forbid.
    pub is_manual: bool,
    /// Whether the attempt was committed as started.
    pub is_started: bool,
    pub is_stopping: bool,
    /// The instance that [`URL_VARIABLE`] names. The task may reach it even from a private network,
    /// so the agent must not take it from the variable, which a pipeline can set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checked: Option<std::net::SocketAddr>,
    /// The clone in which the command runs. It must then never see the real data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clone: Option<swell_records::clone::CloneKey>,
}

/// The variable that tells a rollout's task where an instance of the new release listens.
pub const URL_VARIABLE: &str = "SWELL_URL";

/// An agent's report on the end of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    pub exit: TaskExit,
    /// The end of the output, at most [`OUTPUT_BYTES_MAX`].
    pub output: OutputPart,
}

/// Bytes of a run's masked output.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputPart {
    /// Number of bytes that the command printed before these.
    pub offset: u64,
    pub bytes: Vec<u8>,
}

impl OutputPart {
    /// The offset of the byte after the last.
    pub fn end(&self) -> u64 {
        self.offset.saturating_add(self.bytes.len() as u64)
    }

    /// Adds `bytes`, and drops the oldest beyond [`OUTPUT_BYTES_MAX`].
    pub fn append(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        let excess = self.bytes.len().saturating_sub(OUTPUT_BYTES_MAX);
        self.bytes.drain(..excess);
        self.offset += excess as u64;
    }

    /// Returns at most [`OUTPUT_PAGE_BYTES`] of output from `offset`, or from the oldest kept byte
    /// if that is later.
    pub fn page(&self, offset: u64) -> Self {
        let offset = offset.clamp(self.offset, self.end());
        let rest = &self.bytes[(offset - self.offset) as usize..];
        Self { offset, bytes: rest[..rest.len().min(OUTPUT_PAGE_BYTES)].to_vec() }
    }

    /// The last lines, as text of less than 2,000 bytes.
    pub fn last_lines(&self) -> String {
        let text = String::from_utf8_lossy(&self.bytes[self.bytes.len().saturating_sub(4000)..]);
        let tail = &text[text.ceil_char_boundary(text.len().saturating_sub(1900))..];
        let whole = if tail.len() < text.len() {
            tail.split_once('\n').map_or(tail, |(_, rest)| rest)
        } else {
            tail
        };
        whole.trim_end().to_owned()
    }
}

/// A request to the agent that runs an attempt. The answer is an [`OutputPart`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskExchange {
    /// Requests the output from `offset` on. If there is none yet, the agent waits briefly.
    Read { id: TaskId, attempt: u32, offset: u64 },
    /// Sends input that begins at `offset`. The agent drops bytes that it already has. The answer's
    /// offset is the total number of bytes that the agent has accepted.
    Write { id: TaskId, attempt: u32, offset: u64, bytes: Vec<u8>, is_last: bool },
}

//! What agents observe of the processes of a rollout's two releases: their use of CPU and memory,
//! and the errors that they print. The leader asks a few targets, and only during a rollout. Every
//! report is cumulative, so a lost one does no harm and a new leader needs no history.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, ReleaseId, RolloutId, ServiceName},
    units::Millis,
};

/// The most services in a report.
pub const REPORTED_SERVICES_MAX: usize = 32;
/// The most processes of one service and release whose usage is reported.
pub const REPORTED_PROCESSES_MAX: usize = 16;
/// The most kinds of errors that an agent keeps for one service and release.
pub const ERROR_KINDS_MAX: usize = 128;
/// The most new errors that are reported for one service, or stored for one rollout.
pub const NEW_ERRORS_MAX: usize = 8;
/// The maximum length of an error's message, and of its file name, in bytes.
pub const ERROR_TEXT_BYTES_MAX: usize = 300;

/// Asks an agent for a [`ProcessReport`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessQuery {
    pub rollout: RolloutId,
    pub deployment: DeploymentId,
    pub old: ReleaseId,
    pub new: ReleaseId,
}

/// The processes of both releases on one target, including those that have exited.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessReport {
    pub services: BTreeMap<ServiceName, ServiceProcesses>,
}

/// Reports by the number of their target.
pub type ProcessReports = BTreeMap<u32, ProcessReport>;

impl ProcessReport {
    /// Whether the report respects all limits. Servers drop one that does not.
    pub fn is_bounded(&self) -> bool {
        self.services.len() <= REPORTED_SERVICES_MAX
            && self.services.values().all(ServiceProcesses::is_bounded)
    }
}

/// The processes of one service on one target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceProcesses {
    pub is_old_running: bool,
    /// The running processes of the old release. Empty without control groups.
    pub old_usage: Vec<ProcessUsage>,
    pub new_usage: Vec<ProcessUsage>,
    /// What the old release has printed. None if the agent has not seen it run.
    pub old_errors: Option<Vec<ErrorKind>>,
    /// What only the new release has printed on this target. None if the agent has not seen it run.
    pub new_errors: Option<Vec<PrintedError>>,
}

impl ServiceProcesses {
    fn is_bounded(&self) -> bool {
        let new_errors = self.new_errors.as_deref().unwrap_or_default();
        self.old_usage.len().max(self.new_usage.len()) <= REPORTED_PROCESSES_MAX
            && self.old_errors.as_ref().map_or(0, Vec::len) <= ERROR_KINDS_MAX
            && new_errors.len() <= NEW_ERRORS_MAX
            && new_errors.iter().all(|error| error.example.is_bounded())
    }
}

/// What an instance's process and its children use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessUsage {
    /// The number of the process within its deployment on the target.
    pub run: u64,
    /// Time since the agent started or adopted the process.
    pub age: Millis,
    /// Processor time since the start.
    pub cpu_us: u64,
    /// Anonymous memory, which excludes the page cache.
    pub memory_bytes: u64,
}

/// Identifies a group of errors, regardless of numbers, ids, line numbers and directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ErrorKind {
    /// Hash of a stack trace's type, file and function, or of the first words of an error line.
    pub origin: u64,
    /// Hash of the message. None if the origin has many messages, as when they contain names.
    pub message: Option<u64>,
}

impl ErrorKind {
    /// Whether both may be the same error. Equal messages are enough, since code can be moved.
    pub fn resembles(self, other: Self) -> bool {
        match self.message.zip(other.message) {
            Some((own, theirs)) => own == theirs,
            None => self.origin == other.origin,
        }
    }
}

/// One error from a service's masked output. Only people who may read its logs may see this.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorExample {
    pub message: String,
    /// The innermost frame of the application's own code, or else the innermost frame. None for an
    /// error without a stack trace.
    pub location: Option<SourceLine>,
}

impl ErrorExample {
    /// Whether the error came with a stack trace.
    pub fn is_trace(&self) -> bool {
        self.location.is_some()
    }

    fn is_bounded(&self) -> bool {
        let file = self.location.as_ref().map_or(0, |location| location.file.len());
        self.message.len().max(file) <= ERROR_TEXT_BYTES_MAX
    }
}

/// A place in source code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceLine {
    pub file: String,
    pub line: u32,
}

/// How often a service has printed one kind of error on one target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrintedError {
    pub kind: ErrorKind,
    pub example: ErrorExample,
    /// Whether the error or its cause says that another system cannot be reached.
    pub is_connection_error: bool,
    pub count: u64,
    /// Time from the start of the process to the first occurrence.
    pub first_after: Millis,
    /// Time since the last occurrence.
    pub last_ago: Millis,
    /// Number of occurrences since the last long gap.
    pub streak_count: u64,
    /// Time from the first of those to the last.
    pub streak: Millis,
}

/// An error that only the new release printed. The content store keeps a JSON list of these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewError {
    pub service: ServiceName,
    pub kind: ErrorKind,
    pub example: ErrorExample,
    /// Occurrences on the targets that were asked.
    pub count: u64,
}

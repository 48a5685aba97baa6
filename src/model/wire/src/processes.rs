//! What agents observe of the processes of a rollout's two releases: their use of CPU and memory,
//! their work, and the errors that they print. The leader asks a few targets, and only during a
//! rollout. Every report is cumulative, so a lost one does no harm.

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
    /// The errors that the old release began to print most recently.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub latest_old_errors: Vec<PrintedError>,
    /// The new release's errors that resemble one of `latest_old_errors`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared_errors: Vec<PrintedError>,
    /// None if the agent has not seen the release run, or does not measure work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_work: Option<ServiceWork>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_work: Option<ServiceWork>,
}

impl ServiceProcesses {
    fn is_bounded(&self) -> bool {
        let new_errors = self.new_errors.as_deref().unwrap_or_default();
        let lists = [new_errors, &self.latest_old_errors, &self.shared_errors];
        self.old_usage.len().max(self.new_usage.len()) <= REPORTED_PROCESSES_MAX
            && self.old_errors.as_ref().map_or(0, Vec::len) <= ERROR_KINDS_MAX
            && lists.iter().all(|errors| errors.len() <= NEW_ERRORS_MAX)
            && lists.into_iter().flatten().all(|error| error.example.is_bounded())
    }
}

/// What some processes have done in some time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    /// The sum of the times for which the processes ran.
    pub time: Millis,
    /// Lines of output. An error counts as one, with its whole stack trace.
    pub lines: u64,
    /// Processor time. Zero without control groups.
    pub cpu_us: u64,
}

impl Work {
    /// Adds `more` to this work.
    pub fn add(&mut self, more: Self) {
        self.time.0 = self.time.0.saturating_add(more.time.0);
        self.lines = self.lines.saturating_add(more.lines);
        self.cpu_us = self.cpu_us.saturating_add(more.cpu_us);
    }

    /// The work that was added to `earlier`.
    pub fn since(self, earlier: Self) -> Self {
        Self {
            time: Millis(self.time.0.saturating_sub(earlier.time.0)),
            lines: self.lines.saturating_sub(earlier.lines),
            cpu_us: self.cpu_us.saturating_sub(earlier.cpu_us),
        }
    }
}

/// The work of one service and release on one target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceWork {
    pub total: Work,
    /// The last two minutes in which the service ran, from their first line of output on.
    pub recent: Work,
    /// The longest part of `recent` without a line of output.
    pub longest_silence: Millis,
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
    /// Time since the first occurrence. Agents of 0.2.0 do not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_ago: Option<Millis>,
    /// Time since the last occurrence.
    pub last_ago: Millis,
}

/// An error that began with a rollout. The content store keeps a JSON list of these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewError {
    pub service: ServiceName,
    pub kind: ErrorKind,
    pub example: ErrorExample,
    /// Occurrences in the new release, on the targets that were asked.
    pub count: u64,
    /// The same for the old release.
    #[serde(default)]
    pub old_count: u64,
}

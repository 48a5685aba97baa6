//! The records that a shim writes to disk: its process ids and the command's exit. They are written
//! atomically and are safe against pid reuse. The exit record also survives a power loss.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use nix::unistd::Pid;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::spec::{SPEC_FILE, ShimSpec};
use swell_system::files::{Survives, beside, replace};
use swell_values::units::{Millis, Timestamp};

/// The name of the exit record in a shim's directory.
pub const EXIT_FILE: &str = "exit.json";
/// Disk space that is reserved for the exit record, in bytes. A larger record is written if there
/// is room.
const EXIT_BYTES: usize = 4096;
/// The name of the file that identifies the shim's process.
pub const SHIM_PID_FILE: &str = "shim.pid";
/// The name of the file that identifies the command's process.
pub const CHILD_PID_FILE: &str = "child.pid";

/// Why a record could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// A file system call failed.
    #[error("failed to {action} {}", path.display())]
    Io {
        /// A verb for the message, such as `read`.
        action: &'static str,
        /// The path of the file.
        path: PathBuf,
        source: io::Error,
    },
    /// The file is damaged and cannot be parsed.
    #[error("{} is damaged; stop the shim's processes, and remove its directory", path.display())]
    Damaged { path: PathBuf, source: serde_json::Error },
}

/// Identifies a process despite pid reuse, by its start time (clock ticks since boot, field 22 of
/// `/proc/PID/stat`, proc(5)) and the boot id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProcessRef {
    /// Process id on the machine.
    pub pid: i32,
    /// The start time, in clock ticks since boot.
    pub start_ticks: u64,
    /// Identifies the boot: the content of `/proc/sys/kernel/random/boot_id`.
    pub boot_id: String,
}

impl ProcessRef {
    /// The process with this id, if it is alive. A zombie does not count as alive.
    pub fn of(pid: Pid) -> Option<Self> {
        let (state, start_ticks) = stat(pid.as_raw())?;
        let boot_id = boot_id();
        (state != 'Z' && state != 'X').then_some(Self { pid: pid.as_raw(), start_ticks, boot_id })
    }

    /// Whether exactly this process still lives.
    pub fn is_alive(&self) -> bool {
        Self::of(Pid::from_raw(self.pid)).as_ref() == Some(self)
    }

    /// Finds a descendant that a signal such as SIGSTOP has stopped. Only the first hundred are
    /// checked, and only children of main threads.
    pub fn stopped_descendant(&self) -> Option<i32> {
        let mut found = vec![self.pid];
        for index in 0..100 {
            let pid = *found.get(index)?;
            if index > 0 && stat(pid).is_some_and(|(state, _)| state == 'T') {
                return Some(pid);
            }
            let children =
                fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
            found.extend(children.split_whitespace().filter_map(|child| child.parse::<i32>().ok()));
        }
        None
    }
}

/// The id that distinguishes this boot of the machine from all others.
pub fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// Reads a process's state and start time. Fields are counted from the last `)`, because the name
/// in parentheses may contain anything.
fn stat(pid: i32) -> Option<(char, u64)> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = text.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?.chars().next()?;
    Some((state, fields.nth(18)?.parse().ok()?))
}

/// A shim's record of how its command exited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExitRecord {
    /// The exit code, the signal, or the reason why the command never ran.
    pub outcome: Outcome,
    /// The wall-clock time at which the command started.
    pub started_at: Timestamp,
    /// The wall-clock time at which the command exited.
    pub ended_at: Timestamp,
    /// The run time, measured with a monotonic clock.
    pub took: Millis,
    /// Whether the kernel killed any of the command's processes at the memory limit.
    pub oom_killed: bool,
    /// A process or thread could not start because of the limit on their number.
    #[serde(default)]
    pub ran_out_of_pids: bool,
    /// Whether the command was killed at its time limit.
    pub timed_out: bool,
    /// Whether the command was asked to stop.
    pub stopped: bool,
    /// Peak memory usage in bytes, if it could be measured.
    pub memory_peak_bytes: Option<u64>,
    /// Processor time, user and system, where it could be measured.
    pub cpu_time: Option<Millis>,
    /// Bytes that the command printed.
    pub output_bytes: u64,
    /// Bytes of output that were discarded.
    pub truncated_bytes: u64,
}

/// The way in which a command exited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The command exited with this code.
    Exited(i32),
    /// The command was killed by the signal with this number.
    Signaled(i32),
    /// The command could not be started.
    Failed(Failure),
}

/// Why a command could not be started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failure {
    /// The operation that failed.
    pub what: String,
    /// The cause, such as the system's message.
    pub why: String,
    /// What a person can do about it.
    pub way_out: String,
}

impl ExitRecord {
    /// The record of a command that never ran.
    pub fn not_started(failure: Failure) -> Self {
        let now = now();
        Self {
            outcome: Outcome::Failed(failure),
            started_at: now,
            ended_at: now,
            took: Millis(0),
            oom_killed: false,
            ran_out_of_pids: false,
            timed_out: false,
            stopped: false,
            memory_peak_bytes: None,
            cpu_time: None,
            output_bytes: 0,
            truncated_bytes: 0,
        }
    }

    /// Whether the command exited with code 0 within its time limit.
    pub fn succeeded(&self) -> bool {
        self.outcome == Outcome::Exited(0) && !self.timed_out
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), RecordError> {
        write_json(&dir.join(EXIT_FILE), self, Survives::PowerCuts)
    }
}

/// Reserves disk space for the exit record, so that a command that fills the disk can still be
/// distinguished from one that vanished.
pub(super) fn reserve(dir: &Path) -> Result<(), RecordError> {
    let path = beside(&dir.join(EXIT_FILE));
    let failed = |source| RecordError::Io { action: "write", path: path.clone(), source };
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
    file.and_then(|mut file| file.write_all(&[b' '; EXIT_BYTES])).map_err(failed)
}

/// Reads the wall clock. The shim is not a pure module, so it may do that.
pub(super) fn now() -> Timestamp {
    Timestamp(swell_system::clock::unix_ms())
}

/// Reads the exit record in `dir`; `None` where there is none yet.
pub fn read_exit(dir: &Path) -> Result<Option<ExitRecord>, RecordError> {
    read_json(&dir.join(EXIT_FILE))
}

/// Reads `shim.pid` or `child.pid` in `dir`; `None` where there is none yet.
pub fn read_process(dir: &Path, file: &str) -> Result<Option<ProcessRef>, RecordError> {
    match read_json(&dir.join(file)) {
        // Pid files are not synced, so a power loss may have emptied this one. In that case the
        // process is certainly gone.
        Err(RecordError::Damaged { .. }) => {
            Ok(Some(ProcessRef { pid: 0, start_ticks: 0, boot_id: String::new() }))
        }
        result => result,
    }
}

/// Writes what a shim in `dir` is to run, readable by its owner only.
pub fn write_spec(dir: &Path, spec: &ShimSpec) -> Result<(), RecordError> {
    write_json(&dir.join(SPEC_FILE), spec, Survives::PowerCuts)
}

pub(super) fn write_process(path: &Path, pid: Pid) -> Result<(), RecordError> {
    // A child that has already exited is still a zombie, so its start time can be read.
    let start_ticks = stat(pid.as_raw()).map_or(0, |(_, ticks)| ticks);
    // A pid is meaningless after a power loss, so do not delay a build's first command with two
    // fsyncs.
    write_json(
        path,
        &ProcessRef { pid: pid.as_raw(), start_ticks, boot_id: boot_id() },
        Survives::Crashes,
    )
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, RecordError> {
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|source| RecordError::Damaged { path: path.to_owned(), source }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(RecordError::Io { action: "read", path: path.to_owned(), source }),
    }
}

fn write_json<T: Serialize>(path: &Path, value: &T, survives: Survives) -> Result<(), RecordError> {
    let written = serde_json::to_vec_pretty(value)
        .map_err(io::Error::from)
        .and_then(|bytes| replace(path, &bytes, survives));
    written.map_err(|source| RecordError::Io { action: "write", path: path.to_owned(), source })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn reused_process_id_is_another_process() {
        let own = ProcessRef::of(nix::unistd::getpid()).unwrap();
        assert!(own.is_alive());
        assert!(!ProcessRef { start_ticks: own.start_ticks + 1, ..own.clone() }.is_alive());
        assert!(!ProcessRef { boot_id: "another boot".into(), ..own }.is_alive());
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(SHIM_PID_FILE), "").unwrap();
        assert!(!read_process(dir.path(), SHIM_PID_FILE).unwrap().unwrap().is_alive());
    }

    #[test]
    fn exit_record_is_read_back_and_damaged_one_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read_exit(dir.path()).unwrap(), None);
        let failure = Failure { what: "a".into(), why: "b".into(), way_out: "c".into() };
        let record =
            ExitRecord { cpu_time: Some(Millis(1234)), ..ExitRecord::not_started(failure) };
        record.write(dir.path()).unwrap();
        assert_eq!(read_exit(dir.path()).unwrap(), Some(record));
        fs::write(dir.path().join(EXIT_FILE), "{").unwrap();
        assert!(matches!(read_exit(dir.path()), Err(RecordError::Damaged { .. })));
    }
}

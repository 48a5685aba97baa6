//! The async API through which the runner and the agent control a shim: start it, adopt it after a
//! restart, stop it and wait for it. A shim is identified only by its directory.

use std::{
    fs, io,
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd},
        unix::fs::DirBuilderExt,
    },
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncReadExt, Interest, unix::AsyncFd},
    process::Command,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::shim::{
    CHILD_PID_FILE, ENVIRONMENT, ExitRecord, ProcessRef, READY_LINE, ReapError, RecordError,
    SHIM_PID_FILE, ShimSecrets, ShimSpec, SpecError, read_exit, read_process, reap, write_spec,
};
use swell_system::disk_space::{self, DiskSpace};
use swell_values::units::ByteSize;

/// Timeout for a new shim to write its pid file and report that it is ready.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval on kernels without pidfd.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a shim could not be started, found or ended.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The spec is invalid.
    #[error("failed to start a shim from its spec")]
    Spec(#[from] SpecError),
    /// A record could not be written or read.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The shim's directory could not be created.
    #[error("failed to create the shim directory {}", .0.display())]
    Folder(PathBuf, #[source] io::Error),
    /// A shim is running or has run in the directory.
    #[error("the shim directory {} was used before; adopt its process, or clear it and start in a fresh directory", .0.display())]
    Used(PathBuf),
    /// The program could not be executed.
    #[error("failed to start {} as a shim", .0.display())]
    Spawn(PathBuf, #[source] io::Error),
    /// The shim gave up or hung before it was ready. No command was run.
    #[error("the shim in {} did not start: {why}", dir.display())]
    NotReady {
        /// The shim's directory.
        dir: PathBuf,
        /// The shim's error message, or a note that it hung.
        why: String,
    },
    /// The shim was killed before it was ready. No command was run.
    #[error("the shim in {} was killed during startup", .0.display())]
    Killed(PathBuf),
    /// The shim could not be signaled.
    #[error("failed to signal the shim with process id {0}")]
    Signal(i32, #[source] io::Error),
    /// Waiting for the shim failed.
    #[error("failed to wait for the shim with process id {0}")]
    Wait(i32, #[source] io::Error),
    /// The remains of a killed shim could not be removed.
    #[error(transparent)]
    Reap(#[from] ReapError),
    /// The calling process is shutting down.
    #[error("the program is shutting down")]
    ShuttingDown,
}

/// The state of a shim, as read from its directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShimStatus {
    /// No shim has written its pid file here, so no command was run.
    NotStarted,
    /// The shim is running. The reference is to the shim's process, not the command's.
    Running(ProcessRef),
    /// The command has exited and the shim has recorded how. The shim may still be cleaning up.
    Exited(ExitRecord),
    /// The shim was killed, or the machine rebooted, before an exit record was written. The command
    /// may have had effects. Call `reap` to clean up.
    Vanished,
}

/// Free bytes below which any failure is attributed to a full disk.
const DISK_FULL_BELOW: u64 = ByteSize(16 << 20).0;

/// Whether the disk of `folder` is full, which alone can make a command fail and its shim vanish.
/// The reserve counts as free space, because a command can write there too. Blocking.
pub fn is_disk_full(folder: &Path) -> bool {
    disk_space::of(folder).is_ok_and(is_full)
}

fn is_full(space: DiskSpace) -> bool {
    space.free < DISK_FULL_BELOW
}

/// Reads the state of the shim in `dir`.
pub async fn status(dir: &Path) -> Result<ShimStatus, RuntimeError> {
    let dir = dir.to_owned();
    blocking(move || status_now(&dir)).await
}

/// Creates a shim's directory, and writes its spec. Blocking.
fn prepare_folder(folder: PathBuf, spec: &ShimSpec) -> Result<(), RuntimeError> {
    // The blocking task of a canceled caller keeps running, and must not write the file at
    // the same time as its successor.
    static WRITING: Mutex<()> = Mutex::new(());
    let _one_at_a_time = WRITING.lock().unwrap_or_else(PoisonError::into_inner);
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    made.map_err(|source| RuntimeError::Folder(folder.clone(), source))?;
    // Never replace the spec of a used directory, because reaping depends on it.
    match status_now(&folder)? {
        ShimStatus::NotStarted => Ok(write_spec(&folder, spec)?),
        _ => Err(RuntimeError::Used(folder)),
    }
}

/// Like [`status`], but blocking.
pub fn status_now(dir: &Path) -> Result<ShimStatus, RuntimeError> {
    if let Some(record) = read_exit(dir)? {
        return Ok(ShimStatus::Exited(record));
    }
    let Some(shim) = read_process(dir, SHIM_PID_FILE)? else { return Ok(ShimStatus::NotStarted) };
    if shim.is_alive() {
        return Ok(ShimStatus::Running(shim));
    }
    // The shim may have exited normally since the first check.
    Ok(read_exit(dir)?.map_or(ShimStatus::Vanished, ShimStatus::Exited))
}

/// Returns a handle to the shim that runs in `dir`, whichever process started it. `None` if no shim
/// runs there ([`status`] says why).
pub async fn adopt(dir: &Path) -> Result<Option<ShimHandle>, RuntimeError> {
    Ok(match status(dir).await? {
        ShimStatus::Running(shim) => Some(ShimHandle { dir: dir.to_owned(), shim }),
        _ => None,
    })
}

/// Kills everything that runs in `dir` and cleans up after it. Afterward the directory may be
/// removed.
pub async fn clear(dir: &Path) -> Result<(), RuntimeError> {
    let dir = dir.to_owned();
    blocking(move || Ok(reap(&dir)?)).await
}

/// Starts shims from one executable.
#[derive(Debug, Clone)]
pub struct ShimRuntime {
    executable: PathBuf,
}

impl Default for ShimRuntime {
    /// Uses the running executable, even if its file has been replaced since.
    fn default() -> Self {
        Self { executable: "/proc/self/exe".into() }
    }
}

impl ShimRuntime {
    /// Uses another program that implements `shim DIR`. This is for tests, whose own executable
    /// does not.
    pub fn with_executable(executable: impl Into<PathBuf>) -> Self {
        Self { executable: executable.into() }
    }

    /// Prepares the non-empty `command` to run beside the instance in `dir`, with the same
    /// environment and confinement.
    pub fn command_beside(&self, dir: &Path, command: &[String]) -> Command {
        let mut beside = Command::new(&self.executable);
        // The process starts as root, so the instance's variables, such as LD_PRELOAD, must only be
        // set later.
        beside.arg0("swell").arg("shim").arg(dir).args(command).env_clear().envs(ENVIRONMENT);
        beside.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        beside
    }

    /// Runs `spec` under a new shim in `dir`. The directory is created if needed, and must not have
    /// been used before. Returns once the shim is ready, after which the shim outlives this
    /// process. If the command cannot be started, the exit record says so.
    pub async fn start(&self, dir: &Path, spec: &ShimSpec) -> Result<ShimHandle, RuntimeError> {
        self.start_with_secrets(dir, spec, &ShimSecrets::default()).await
    }

    /// Like `start`, for a command with secrets. They are masked in its output and never written to
    /// `dir`.
    pub async fn start_with_secrets(
        &self,
        dir: &Path,
        spec: &ShimSpec,
        secrets: &ShimSecrets,
    ) -> Result<ShimHandle, RuntimeError> {
        spec.check()?;
        let folder = dir.to_owned();
        let written = spec.clone();
        blocking(move || prepare_folder(folder, &written)).await?;

        swell_system::crash::point("runtime::before_shim");
        let mut child = Command::new(&self.executable)
            .arg0("swell")
            .arg("shim")
            .arg(dir)
            .env_clear()
            .envs(ENVIRONMENT)
            .envs(swell_system::crash::inherited_env())
            .stdin(
                secrets
                    .to_input()
                    .map_err(|source| RuntimeError::Spawn(self.executable.clone(), source))?,
            )
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|source| RuntimeError::Spawn(self.executable.clone(), source))?;

        let mut said = String::new();
        if let Some(stdout) = child.stdout.take() {
            // The shim closes its stdout as soon as it is ready. If it is stuck instead, its lock
            // still keeps other shims out.
            match timeout(READY_TIMEOUT, stdout.take(4096).read_to_string(&mut said)).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => said = error.to_string(),
                Err(_) => said = format!("no answer within {READY_TIMEOUT:?}"),
            }
        }

        // Wait for the shim in the background, so that it does not remain a zombie.
        tokio::spawn(async move {
            if let Err(error) = child.wait().await {
                tracing::warn!(%error, "failed to wait for a shim");
            }
        });
        swell_system::crash::point("runtime::after_shim");

        let not_ready =
            |why: &str| RuntimeError::NotReady { dir: dir.to_owned(), why: why.trim().to_owned() };
        if said.is_empty() {
            // A shim that fails to start prints the reason, so silence means that it was killed.
            return Err(RuntimeError::Killed(dir.to_owned()));
        }
        if said != READY_LINE {
            return Err(not_ready(&said));
        }

        let folder = dir.to_owned();
        match blocking(move || Ok(read_process(&folder, SHIM_PID_FILE)?)).await? {
            Some(shim) => Ok(ShimHandle { dir: dir.to_owned(), shim }),
            None => Err(not_ready("its directory was removed")),
        }
    }
}

/// A handle to a shim that was running when the handle was created. Dropping it does not affect the
/// shim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShimHandle {
    dir: PathBuf,
    shim: ProcessRef,
}

impl ShimHandle {
    /// Returns the shim's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether the command was started and has exited. The shim may not have written the exit
    /// record yet.
    pub fn has_command_ended(&self) -> bool {
        matches!(read_process(&self.dir, CHILD_PID_FILE), Ok(Some(command)) if !command.is_alive())
    }

    /// The id of the process that the shim started.
    pub fn command_pid(&self) -> Option<i32> {
        Some(read_process(&self.dir, CHILD_PID_FILE).ok()??.pid)
    }

    /// A process of the command that a signal such as SIGSTOP has stopped.
    pub fn stopped_process(&self) -> Option<i32> {
        self.shim.stopped_descendant()
    }

    /// Asks the command to stop as its spec describes. Use [`ShimHandle::wait`] to wait for the
    /// exit. It is not an error if the shim has already exited.
    pub fn stop(&self) -> Result<(), RuntimeError> {
        self.signal(Signal::SIGTERM)
    }

    /// Kills the command and everything it started at once; the shim still records how it ended.
    pub fn kill(&self) -> Result<(), RuntimeError> {
        self.signal(Signal::SIGUSR1)
    }

    fn signal(&self, signal: Signal) -> Result<(), RuntimeError> {
        let failed = |error| RuntimeError::Signal(self.shim.pid, error);
        let pidfd = match self.pidfd() {
            Ok(Some(pidfd)) => pidfd,
            Ok(None) => return Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::ENOSYS) => {
                return signal_by_id(&self.shim, signal).map_err(failed);
            }
            Err(error) => return Err(failed(error)),
        };

        // SAFETY: plain numbers and a null pointer, as pidfd_send_signal(2) documents.
        let sent = unsafe {
            libc::syscall(
                libc::SYS_pidfd_send_signal,
                pidfd.as_raw_fd(),
                signal as i32,
                std::ptr::null::<libc::siginfo_t>(),
                0,
            )
        };

        match io::Error::last_os_error() {
            _ if sent == 0 => Ok(()),
            error if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
            error => Err(failed(error)),
        }
    }

    /// Opens a pidfd for exactly this shim process. `None` if the process is gone.
    fn pidfd(&self) -> io::Result<Option<OwnedFd>> {
        // SAFETY: plain numbers, as pidfd_open(2) documents.
        let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, self.shim.pid, 0) };
        if fd < 0 {
            let error = io::Error::last_os_error();
            return if error.raw_os_error() == Some(libc::ESRCH) { Ok(None) } else { Err(error) };
        }
        // SAFETY: the kernel just gave us this descriptor, and nobody else has it.
        let fd = unsafe { OwnedFd::from_raw_fd(fd as i32) };
        // Check after opening, which proves that the descriptor refers to the recorded process.
        Ok(self.shim.is_alive().then_some(fd))
    }

    /// Waits until the shim has exited, and cleans up if it was killed. Returns `None` if it
    /// vanished without an exit record.
    pub async fn wait(&self) -> Result<Option<ExitRecord>, RuntimeError> {
        let failed = |error| RuntimeError::Wait(self.shim.pid, error);
        match self.pidfd() {
            Ok(Some(pidfd)) => {
                // SAFETY: an owned descriptor stays open and the same until it is dropped, with the
                // `AsyncFd`.
                let pidfd = unsafe { AsyncFd::register_with_interest(pidfd, Interest::READABLE) };
                let pidfd = pidfd.map_err(|error| failed(error.into_parts().1))?;
                // A pidfd is readable once the process has ended.
                let _ended = pidfd.readable().await.map_err(failed)?;
            }
            Ok(None) => {}
            Err(error) if error.raw_os_error() == Some(libc::ENOSYS) => {
                while self.shim.is_alive() {
                    sleep(POLL_INTERVAL).await;
                }
            }
            Err(error) => return Err(failed(error)),
        }

        let dir = self.dir.clone();
        blocking(move || {
            reap(&dir)?;
            Ok(read_exit(&dir)?)
        })
        .await
    }
}

/// The fallback for kernels without pidfd (before Linux 5.3). The pid could be reused between the
/// check and the signal. That is unlikely, because the kernel cycles through all other pids first.
fn signal_by_id(process: &ProcessRef, signal: Signal) -> io::Result<()> {
    if !process.is_alive() {
        return Ok(());
    }
    match kill(Pid::from_raw(process.pid), signal) {
        Ok(()) | Err(Errno::ESRCH) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RuntimeError> + Send + 'static,
) -> Result<T, RuntimeError> {
    spawn_blocking(work).await.unwrap_or(Err(RuntimeError::ShuttingDown))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_full_when_commands_cannot_write_not_when_reserve_begins() {
        let space = |free: ByteSize| DiskSpace {
            capacity: 1 << 40,
            free: free.0,
            available: free.0.saturating_sub(256 << 20),
        };
        assert!(!is_full(space(ByteSize(270 << 20))));
        assert!(is_full(space(ByteSize(15 << 20))));
    }

    #[test]
    fn process_is_signaled_exactly_without_pidfds() {
        let mut child = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        let process = ProcessRef::of(Pid::from_raw(child.id() as i32)).unwrap();
        let earlier = ProcessRef { start_ticks: process.start_ticks - 1, ..process.clone() };
        signal_by_id(&earlier, Signal::SIGKILL).unwrap();
        assert!(process.is_alive());
        signal_by_id(&process, Signal::SIGTERM).unwrap();
        assert_eq!(
            std::os::unix::process::ExitStatusExt::signal(&child.wait().unwrap()),
            Some(Signal::SIGTERM as i32)
        );
        signal_by_id(&process, Signal::SIGTERM).unwrap();
    }
}

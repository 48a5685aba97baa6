//! Starts and stops a command's processes, and ensures that none is left behind.

use std::{
    io,
    os::{
        fd::{FromRawFd as _, OwnedFd, RawFd},
        unix::process::ExitStatusExt as _,
    },
    process::{Command, ExitStatus},
    thread,
    time::Duration,
};

use nix::{
    errno::Errno,
    libc,
    sys::{
        signal::{Signal, killpg},
        wait::waitpid,
    },
    unistd::Pid,
};
use tokio::{
    io::unix::AsyncFd,
    net::unix::pipe::{Receiver, Sender},
};

use crate::{
    error::GitError,
    vfork::{self, BeforeExec},
};

/// Time for a command to remove its locks after it was asked to end.
pub(crate) const GRACE: Duration = Duration::from_secs(5);

/// A command that is ready to start.
pub struct Prepared {
    /// The command. Only its program path, arguments and explicitly set variables are used.
    pub command: Command,
    /// The command's descriptors 0 to 3. A standard stream that is `None` becomes a pipe.
    pub files: [Option<OwnedFd>; 4],
    pub(crate) confine: Option<BeforeExec>,
    /// Time between SIGTERM and SIGKILL. If it is zero, no SIGTERM is sent.
    pub(crate) grace: Duration,
}

/// A running command. If a stream was redirected to a file, the other end of its pipe here is
/// closed.
pub struct Child {
    pub group: ProcessGroup,
    pub stdin: Sender,
    pub stdout: Receiver,
    pub stderr: Receiver,
}

impl From<Command> for Prepared {
    fn from(command: Command) -> Self {
        Self { command, files: Default::default(), confine: None, grace: GRACE }
    }
}

impl Prepared {
    /// Starts the command, and closes this process's copies of its files. Uses a blocking thread,
    /// because confinement takes a millisecond or more.
    pub async fn spawn(self) -> Result<Child, GitError> {
        tokio::task::spawn_blocking(|| self.start())
            .await
            .map_err(io::Error::other)
            .flatten()
            .map_err(GitError::Start)
    }

    fn start(self) -> io::Result<Child> {
        let (input, stdin) = io::pipe()?;
        let (stdout, output) = io::pipe()?;
        let (stderr, errors) = io::pipe()?;
        let pipes = [Some(input.into()), Some(output.into()), Some(errors.into()), None];
        let files: Vec<OwnedFd> =
            self.files.into_iter().zip(pipes).filter_map(|(given, pipe)| given.or(pipe)).collect();
        let leader = Leader {
            pid: vfork::start(&self.command, &files, self.confine.as_ref())?,
            status: None,
        };

        // SAFETY: all arguments are plain integers, and the returned descriptor is new.
        let ended = unsafe {
            OwnedFd::from_raw_fd(Errno::result(libc::syscall(
                libc::SYS_pidfd_open,
                leader.pid.as_raw(),
                0,
            ))? as RawFd)
        };

        // SAFETY: the `AsyncFd` owns the descriptor, and nothing replaces it.
        let ended = unsafe { AsyncFd::register(ended) }?;
        Ok(Child {
            group: ProcessGroup { ended, leader: Some(leader), grace: self.grace },
            stdin: Sender::from_owned_fd(stdin.into())?,
            stdout: Receiver::from_owned_fd(stdout.into())?,
            stderr: Receiver::from_owned_fd(stderr.into())?,
        })
    }
}

/// A command and all its processes. If this is dropped before [`Self::wait`] has returned, the
/// processes get SIGTERM, and SIGKILL after the grace period.
///
/// SIGTERM comes first because a git that is killed immediately leaves its locks behind. SIGKILL is
/// still needed, because a git that gets SIGTERM just as it installs its signal handler never
/// exits.
pub struct ProcessGroup {
    /// Readable once the command has ended.
    ended: AsyncFd<OwnedFd>,
    /// Always `Some` until the group is dropped.
    leader: Option<Leader>,
    grace: Duration,
}

/// The leader of the process group. Its id is also the group's id, and is not reused until the
/// leader is reaped. Dropping it before then kills the group.
struct Leader {
    pid: Pid,
    status: Option<ExitStatus>,
}

impl ProcessGroup {
    /// Waits until the command has ended.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        let leader = self.leader.as_mut().ok_or(Errno::ECHILD)?;
        loop {
            let mut ready = self.ended.readable().await?;
            match leader.try_wait()? {
                Some(status) => return Ok(status),
                None => ready.clear_ready(),
            }
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let grace = self.grace;
        let Some(leader) =
            self.leader.take().filter(|leader| leader.status.is_none() && !grace.is_zero())
        else {
            return;
        };
        leader.signal_group(Signal::SIGTERM);

        // Without a runtime nothing can wait for the grace period, so the group is killed
        // immediately.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                tokio::time::sleep(grace).await;
                drop(leader);
            });
        }
    }
}

impl Leader {
    fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        let mut status = 0;
        // SAFETY: `status` outlives the call.
        if self.status.is_none()
            && Errno::result(unsafe {
                libc::waitpid(self.pid.as_raw(), &mut status, libc::WNOHANG)
            })? != 0
        {
            self.status = Some(ExitStatus::from_raw(status));
        }
        Ok(self.status)
    }

    fn signal_group(&self, signal: Signal) {
        if let Err(error) = killpg(self.pid, signal) {
            tracing::debug!(%error, %signal, group = %self.pid, "failed to signal a git command");
        }
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        if self.status.is_none() {
            self.signal_group(Signal::SIGKILL);
        }
        let pid = self.pid;
        // A process that is blocked on disk I/O may take a long time to die.
        if matches!(self.try_wait(), Ok(None))
            && let Err(error) =
                thread::Builder::new().name("reap-git".to_owned()).spawn(move || waitpid(pid, None))
        {
            tracing::warn!(%error, %pid, "failed to reap a git command");
        }
    }
}

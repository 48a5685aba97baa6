//! The process namespace of an instance, and its first process.
//!
//! The command is not process 1, because the kernel would then drop the signals that it does not
//! handle. It stays a child of the shim, which therefore learns exactly how it exits. Process 1
//! only collects orphans. It exits with the shim, and the kernel then kills the whole namespace.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::net::UnixStream,
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    sched::{CloneFlags, setns, unshare},
    sys::{
        prctl,
        signal::{SigHandler, Signal, kill, signal},
    },
    unistd::{self, ForkResult, Pid, fork},
};

use super::child::reap_ended;

/// How long the shim waits for the namespace to end.
const ENDS_WITHIN: Duration = Duration::from_secs(1);

/// While this value exists, the shim's new children are in a new process namespace, and the shim
/// cannot start threads.
pub(super) struct NewNamespace {
    original: File,
}

impl NewNamespace {
    /// Returns `None` if the shim may not create one, as under the agent's unit of version 0.1.0.
    pub fn begin() -> io::Result<Option<Self>> {
        match unshare(CloneFlags::CLONE_NEWPID) {
            Ok(()) => Ok(Some(Self { original: File::open("/proc/self/ns/pid")? })),
            Err(Errno::EPERM | Errno::EINVAL) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }
}

impl Drop for NewNamespace {
    fn drop(&mut self) {
        if let Err(errno) = setns(&self.original, CloneFlags::CLONE_NEWPID) {
            tracing::error!(%errno, "failed to return to the shim's process namespace");
        }
    }
}

/// Process 1 of a namespace. Dropping this value ends the namespace.
pub(super) struct Init {
    pub pid: Pid,
}

impl Init {
    /// Starts the process, which must be the first one in the namespace.
    pub fn start(_: &NewNamespace) -> io::Result<Self> {
        let shim = Pid::this();
        let (mut connection, theirs) = UnixStream::pair()?;
        // SAFETY: the shim has one thread, so the child may do anything that the parent may.
        let ForkResult::Parent { child: pid } = unsafe { fork() }? else {
            run(shim, &theirs).ok();
            // SAFETY: no destructor of the parent's state may run here.
            unsafe { libc::_exit(0) }
        };

        drop(theirs);
        connection.read_exact(&mut [0])?;
        Ok(Self { pid })
    }
}

impl Drop for Init {
    fn drop(&mut self) {
        kill(self.pid, Signal::SIGKILL).ok();
        let began = Instant::now();
        while reap_ended().is_ok() && began.elapsed() < ENDS_WITHIN {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

fn run(shim: Pid, connection: &UnixStream) -> nix::Result<()> {
    prctl::set_name(c"swell-init")?;
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    // This process sees the host's files, so the instance must not reach it through /proc.
    prctl::set_dumpable(false)?;
    // SAFETY: installs no handler. The kernel reaps the children of a process that ignores SIGCHLD.
    unsafe { signal(Signal::SIGCHLD, SigHandler::SigIgn) }?;

    // Programs name lock files and workers after their process id. The command gets the number that
    // the shim has on the host, so that it differs between instances and between restarts.
    fs::write("/proc/sys/kernel/ns_last_pid", (shim.as_raw() - 1).to_string()).ok();

    unistd::dup2_stdin(connection)?;
    // SAFETY: this process never uses or drops those descriptors again.
    Errno::result(unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, 0) })?;
    // This fails if the shim died before the signal for its death was set.
    unistd::write(io::stdin(), b"!")?;
    loop {
        unistd::pause();
    }
}

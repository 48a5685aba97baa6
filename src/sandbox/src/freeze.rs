//! Freezes control groups for a bounded time. Blocking.
//!
//! A frozen database must not depend on its caller, which may be killed or stopped at any line. So
//! a small child process, the guard, does both the freezing and the thawing. It thaws when the
//! caller asks, when the caller dies, or when the time is over, and its exit status says whether it
//! was asked first. The shims cannot do this, because they outlive upgrades and may be too old.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    net::Shutdown,
    os::{
        fd::{AsRawFd, RawFd},
        unix::net::UnixStream,
    },
    path::PathBuf,
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    sys::{
        prctl,
        signal::SigSet,
        wait::{WaitStatus, waitpid},
    },
    unistd::{ForkResult, Pid, fork, setsid},
};

use crate::cgroup::{Cgroup, CgroupError, Hierarchies};

const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The guard must get the processor as soon as its time is over, also on a busy machine.
const GUARD_NICENESS: i32 = -15;
/// The guard's exit status if it thawed on request.
const ASKED: i32 = 0;
const NOT_ASKED: i32 = 1;

/// The files through which one group is frozen.
#[derive(Debug, Clone)]
pub struct Freezer {
    folder: PathBuf,
    words: &'static Words,
}

/// The files and values of one version of control groups.
#[derive(Debug)]
struct Words {
    control: &'static str,
    freeze: &'static str,
    thaw: &'static str,
    /// The file that has the line `frozen` once all processes have stopped.
    state: &'static str,
    frozen: &'static str,
}

const V1: Words = Words {
    control: "freezer.state",
    freeze: "FROZEN",
    thaw: "THAWED",
    state: "freezer.state",
    frozen: "FROZEN",
};
const V2: Words = Words {
    control: "cgroup.freeze",
    freeze: "1",
    thaw: "0",
    state: "cgroup.events",
    frozen: "frozen 1",
};

impl Freezer {
    /// The freezer of `group`, which need not exist.
    pub fn of(group: &Cgroup) -> Result<Self, CgroupError> {
        let words = match group.hierarchies {
            Hierarchies::V1(_) => &V1,
            Hierarchies::V2(_) => &V2,
        };
        Ok(Self { folder: group.dir_of("freezer")?, words })
    }

    /// Lets the group run. It is not an error if the group is gone.
    pub fn thaw(&self) {
        fs::write(self.control(), self.words.thaw).ok();
    }

    fn control(&self) -> PathBuf {
        self.folder.join(self.words.control)
    }

    fn is_frozen(&self) -> bool {
        let state = fs::read_to_string(self.folder.join(self.words.state));
        state.is_ok_and(|state| state.lines().any(|line| line == self.words.frozen))
    }

    /// Whether nobody has thawed or removed the group. Unlike [`Self::is_frozen`], this stays true
    /// while a process joins it, such as a probe.
    fn is_held(&self) -> bool {
        fs::read_to_string(self.control()).is_ok_and(|state| state.trim() != self.words.thaw)
    }
}

/// Groups that are frozen until this is dropped, or until their time is over.
#[derive(Debug)]
pub struct Freeze {
    freezers: Vec<Freezer>,
    /// None once the guard has been waited for.
    guard: Option<Pid>,
    line: UnixStream,
}

impl Freeze {
    /// Freezes the groups for at most `limit`. None if their processes did not all stop in that
    /// time, for example because one waits for a disk.
    ///
    /// # Errors
    /// When a group does not exist, or the guard cannot be started. Nothing is frozen then.
    pub fn begin(freezers: Vec<Freezer>, limit: Duration) -> io::Result<Option<Self>> {
        let began = Instant::now();
        let open = |freezer: &Freezer| File::options().write(true).open(freezer.control());
        let controls = freezers.iter().map(open).collect::<io::Result<Vec<_>>>()?;
        let (line, guards_end) = UnixStream::pair()?;
        let words = freezers.iter().map(|freezer| freezer.words);
        let switches = controls.iter().map(File::as_raw_fd).zip(words).collect();
        let guard = Guard::new(switches, guards_end.as_raw_fd(), limit).start()?;
        drop(guards_end);

        let mut freeze = Self { freezers, guard: Some(guard), line };
        freeze.line.read_exact(&mut [0])?;
        while !freeze.freezers.iter().all(Freezer::is_frozen) {
            if began.elapsed() > limit {
                return Ok(None);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(Some(freeze))
    }

    /// Thaws the groups. Returns whether all of them were frozen until now.
    pub fn end(mut self) -> bool {
        let is_held = self.freezers.iter().all(Freezer::is_held);
        self.thaw() && is_held
    }

    /// Returns whether the guard was still waiting for this.
    fn thaw(&mut self) -> bool {
        let Some(guard) = self.guard.take() else { return false };
        self.line.shutdown(Shutdown::Both).ok();
        let status = loop {
            match waitpid(guard, None) {
                Err(Errno::EINTR) => {}
                status => break status,
            }
        };
        if !matches!(status, Ok(WaitStatus::Exited(..))) {
            self.freezers.iter().for_each(Freezer::thaw);
        }
        status == Ok(WaitStatus::Exited(guard, ASKED))
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        self.thaw();
    }
}

/// All that the guard needs. It is a fork of a process with threads, so it must not allocate.
struct Guard {
    switches: Vec<(RawFd, &'static Words)>,
    line: RawFd,
    /// The descriptors above, in ascending order.
    kept: Vec<RawFd>,
    limit: Duration,
}

impl Guard {
    fn new(switches: Vec<(RawFd, &'static Words)>, line: RawFd, limit: Duration) -> Self {
        let mut kept: Vec<_> = switches.iter().map(|(control, _)| *control).chain([line]).collect();
        kept.sort_unstable();
        Self { switches, line, kept, limit }
    }

    fn start(self) -> io::Result<Pid> {
        // SAFETY: the child makes only plain system calls, and ends with `_exit`.
        match unsafe { fork() }? {
            ForkResult::Parent { child } => Ok(child),
            // SAFETY: this runs no destructors and no handlers of the parent.
            ForkResult::Child => unsafe { libc::_exit(self.run()) },
        }
    }

    fn run(&self) -> i32 {
        // Signals for the caller's process group or unit must not end the guard.
        SigSet::all().thread_block().ok();
        setsid().ok();
        prctl::set_name(c"freeze-guard").ok();
        // SAFETY: plain numbers, as setpriority(2) documents.
        unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, GUARD_NICENESS) };
        self.close_others();

        let began = Instant::now();
        for (control, words) in &self.switches {
            write(*control, words.freeze);
        }
        write(self.line, "!");
        let is_asked = self.wait(self.limit.saturating_sub(began.elapsed()));
        for (control, words) in &self.switches {
            write(*control, words.thaw);
        }
        if is_asked { ASKED } else { NOT_ASKED }
    }

    /// Closes the caller's other descriptors. Among them are its locks, and its end of the line,
    /// which would hide its death.
    fn close_others(&self) {
        let mut first = 0;
        for next in self.kept.iter().copied().chain([RawFd::MAX]) {
            if first < next {
                // SAFETY: plain numbers, as close_range(2) documents; the guard uses none of these.
                unsafe { libc::syscall(libc::SYS_close_range, first, next - 1, 0) };
            }
            first = next.saturating_add(1);
        }
    }

    /// Returns whether the caller closed the line within `limit`.
    fn wait(&self, limit: Duration) -> bool {
        let mut line = libc::pollfd { fd: self.line, events: libc::POLLIN, revents: 0 };
        let millis = i32::try_from(limit.as_millis()).unwrap_or(i32::MAX);
        // SAFETY: the pointer is to exactly one entry, which outlives the call.
        unsafe { libc::poll(&raw mut line, 1, millis) == 1 }
    }
}

/// A failure shows in the state of the group, or means that the group or the caller is gone.
fn write(to: RawFd, text: &str) {
    // SAFETY: the pointer and the length are those of `text`.
    unsafe { libc::write(to, text.as_ptr().cast(), text.len()) };
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

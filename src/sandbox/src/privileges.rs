//! Confines a helper process of our own to the descriptors that it already has.

use std::io;

use caps::CapSet;
use libseccomp::{ScmpAction, ScmpFilterContext, ScmpSyscall, error::SeccompError};
use nix::{
    sys::prctl,
    unistd::{Gid, Uid, setgroups, setresgid, setresuid},
};

/// The id of the user `nobody` and of its group.
const NOBODY: u32 = 65_534;

/// What a single-threaded server needs. None of these calls opens a file or a connection, starts a
/// program, or reaches another process.
const CALLS: &str = "accept4 brk clock_gettime clock_nanosleep close epoll_ctl epoll_pwait \
    epoll_pwait2 epoll_wait exit exit_group fcntl futex getpid getrandom getsockopt gettid madvise \
    mmap mprotect mremap munmap read readv recvfrom recvmsg restart_syscall rt_sigaction \
    rt_sigprocmask rt_sigreturn sched_yield sendmsg sendto setsockopt shutdown sigaltstack \
    write writev";

/// Permanently gives up root, all capabilities, and every system call that serving an open
/// listening socket does not need. The process must have only one thread.
///
/// # Errors
///
/// Fails if the kernel refuses a step. The process must then exit.
pub fn drop_all() -> io::Result<()> {
    if Uid::effective().is_root() {
        let group = Gid::from_raw(NOBODY);
        let user = Uid::from_raw(NOBODY);
        setgroups(&[])?;
        setresgid(group, group, group)?;
        setresuid(user, user, user)?;
    }
    caps::clear(None, CapSet::Permitted).map_err(io::Error::other)?;

    // Other processes of the same user must not read this one's memory.
    prctl::set_dumpable(false)?;
    prctl::set_no_new_privs()?;
    filter_calls().map_err(io::Error::other)
}

fn filter_calls() -> Result<(), SeccompError> {
    let mut filter = ScmpFilterContext::new(ScmpAction::Errno(libc::EPERM))?;
    // An older libseccomp does not know the newest calls.
    for call in CALLS.split_whitespace().flat_map(ScmpSyscall::from_name) {
        filter.add_rule(ScmpAction::Allow, call)?;
    }
    filter.load()
}

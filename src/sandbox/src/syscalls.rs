//! The system calls that a confined process may make, and the seccomp filter that enforces the
//! list. The build script includes this file, so it must not import from this crate.
//!
//! Every other call fails with ENOSYS, as on an older kernel, so that programs fall back. For
//! example, they fall back from `io_uring` to `epoll`, and from `clone3`, whose flags a filter
//! cannot see, to `clone`. These are left out on purpose: mounts, modules, keyrings, `bpf`,
//! `perf_event_open`, `userfaultfd`, file handles, memory policies, setting clocks, and the memory
//! and descriptors of other processes.

use libseccomp::{
    ScmpAction, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall, error::SeccompError,
};

/// Calls that are allowed with any arguments. libseccomp 2.5.2 and later know all these names, even
/// on architectures that lack the call.
#[rustfmt::skip]
const ALLOWED: &[&str] = &[
    // Reading and writing.
    "read", "readv", "pread64", "preadv", "preadv2", "write", "writev", "pwrite64", "pwritev", "pwritev2", "lseek", "sendfile",
    "splice", "tee", "vmsplice", "copy_file_range", "readahead", "fadvise64", "fallocate", "truncate", "ftruncate", "fsync",
    "fdatasync", "sync", "syncfs", "sync_file_range",
    // Descriptors. No confined process has its parent's terminal, so `ioctl` cannot inject input
    // there.
    "open", "openat", "openat2", "creat", "close", "close_range", "dup", "dup2", "dup3", "pipe", "pipe2", "fcntl", "flock",
    "ioctl", "memfd_create",
    // Names and directories. Without capabilities, `mknod` creates only pipes and sockets.
    "getcwd", "chdir", "fchdir", "getdents", "getdents64", "mkdir", "mkdirat", "rmdir", "mknod", "mknodat", "link", "linkat",
    "symlink", "symlinkat", "readlink", "readlinkat", "unlink", "unlinkat", "rename", "renameat", "renameat2",
    // Attributes of files.
    "stat", "fstat", "lstat", "newfstatat", "statx", "statfs", "fstatfs", "access", "faccessat", "faccessat2", "umask", "chmod",
    "fchmod", "fchmodat", "chown", "fchown", "lchown", "fchownat", "utime", "utimes", "utimensat", "futimesat", "getxattr",
    "lgetxattr", "fgetxattr", "setxattr", "lsetxattr", "fsetxattr", "listxattr", "llistxattr", "flistxattr", "removexattr",
    "lremovexattr", "fremovexattr",
    // Waiting for events, and the old asynchronous I/O of databases.
    "poll", "ppoll", "select", "pselect6", "epoll_create", "epoll_create1", "epoll_ctl", "epoll_wait", "epoll_pwait",
    "epoll_pwait2", "eventfd", "eventfd2", "inotify_init", "inotify_init1", "inotify_add_watch", "inotify_rm_watch", "io_setup",
    "io_destroy", "io_submit", "io_cancel", "io_getevents",
    // Memory.
    "brk", "mmap", "munmap", "mremap", "mprotect", "madvise", "mincore", "msync", "mlock", "mlock2", "mlockall", "munlock",
    "munlockall", "membarrier", "pkey_alloc", "pkey_free", "pkey_mprotect",
    // Processes and threads. Debuggers and leak checkers trace their own children.
    "fork", "vfork", "execve", "execveat", "exit", "exit_group", "wait4", "waitid", "getpid", "getppid", "gettid", "getpgid",
    "getpgrp", "setpgid", "getsid", "setsid", "pidfd_open", "prctl", "arch_prctl", "set_tid_address", "set_robust_list",
    "get_robust_list", "rseq", "futex", "restart_syscall", "ptrace",
    // Scheduling and resource accounting.
    "sched_yield", "sched_getaffinity", "sched_setaffinity", "sched_getattr", "sched_setattr", "sched_getparam",
    "sched_setparam", "sched_getscheduler", "sched_setscheduler", "sched_get_priority_max", "sched_get_priority_min",
    "sched_rr_get_interval", "getpriority", "setpriority", "ioprio_get", "ioprio_set", "getcpu", "getrlimit", "getrusage",
    "times",
    // Signals.
    "kill", "tkill", "tgkill", "pidfd_send_signal", "pause", "sigaltstack", "signalfd", "signalfd4", "rt_sigaction",
    "rt_sigpending", "rt_sigprocmask", "rt_sigqueueinfo", "rt_tgsigqueueinfo", "rt_sigreturn", "rt_sigsuspend",
    "rt_sigtimedwait",
    // Identity: the kernel refuses changes that need a capability.
    "getuid", "geteuid", "getresuid", "getgid", "getegid", "getresgid", "getgroups", "setuid", "setreuid", "setresuid",
    "setfsuid", "setgid", "setregid", "setresgid", "setfsgid", "setgroups", "capget", "capset",
    // Confining oneself further.
    "seccomp", "landlock_create_ruleset", "landlock_add_rule", "landlock_restrict_self",
    // Reading clocks, sleeping and timers.
    "time", "gettimeofday", "clock_gettime", "clock_getres", "nanosleep", "clock_nanosleep", "alarm", "getitimer", "setitimer",
    "timer_create", "timer_delete", "timer_gettime", "timer_settime", "timer_getoverrun", "timerfd_create", "timerfd_gettime",
    "timerfd_settime",
    // Using sockets.
    "bind", "listen", "accept", "accept4", "connect", "shutdown", "getsockname", "getpeername", "getsockopt", "setsockopt",
    "sendto", "sendmsg", "sendmmsg", "recvfrom", "recvmsg", "recvmmsg",
    // Shared memory, semaphores and queues.
    "shmget", "shmat", "shmdt", "shmctl", "semget", "semop", "semtimedop", "semctl", "msgget", "msgsnd", "msgrcv", "msgctl",
    "mq_open", "mq_unlink", "mq_timedsend", "mq_timedreceive", "mq_notify", "mq_getsetattr",
    // Facts about the machine.
    "uname", "sysinfo", "getrandom",
];

/// The flags of clone(2) and unshare(2) that create a namespace: NEWNS, NEWCGROUP, NEWUTS, NEWIPC,
/// NEWUSER, NEWPID, NEWNET and NEWTIME. In clone(2), the NEWTIME bit is part of the exit signal,
/// but no valid signal sets it.
const NAMESPACE_FLAGS: [u64; 8] = [
    0x0002_0000,
    0x0200_0000,
    0x0400_0000,
    0x0800_0000,
    0x1000_0000,
    0x2000_0000,
    0x4000_0000,
    0x80,
];
/// The harmless arguments of personality(2): Linux, 32-bit Linux, and the query for the current
/// personality.
const PERSONALITIES: [u64; 3] = [0, 8, 0xffff_ffff];
/// The allowed address families. All others are rarely audited kernel protocols that are loaded on
/// demand.
const SOCKET_FAMILIES: [i32; 4] = [libc::AF_UNIX, libc::AF_INET, libc::AF_INET6, libc::AF_NETLINK];
/// The number of resources that setrlimit(2) knows.
const RESOURCES: u64 = 16;

/// The action for a system call whose arguments meet all conditions.
#[derive(Debug, Clone)]
pub struct Rule {
    pub name: &'static str,
    /// Skips the call and returns this error, where 0 means success. `None` allows the call.
    pub errno: Option<i32>,
    pub conditions: Vec<Condition>,
}

/// A condition on the argument at `index`, counted from 0.
#[derive(Debug, Clone, Copy)]
pub enum Condition {
    Equal { index: u32, value: u64 },
    NotEqual { index: u32, value: u64 },
    MaskedEqual { index: u32, mask: u64, value: u64 },
}

/// All rules. Conditional rules list the allowed values, not the forbidden ones. The kernel ignores
/// the upper half of many arguments, so a rule that forbids a single value could be bypassed.
pub fn rules() -> Vec<Rule> {
    let allow = |name, conditions: &[Condition]| Rule {
        name,
        errno: None,
        conditions: conditions.to_vec(),
    };
    let answer = |name, errno, conditions: &[Condition]| Rule {
        errno: Some(errno),
        ..allow(name, conditions)
    };
    let equal = |index, value| Condition::Equal { index, value };
    let flags = |mask, value| Condition::MaskedEqual { index: 0, mask, value };
    let mut rules =
        Vec::from(PERSONALITIES.map(|personality| allow("personality", &[equal(0, personality)])));
    for name in ["clone", "unshare"] {
        rules.push(allow(name, &[flags(NAMESPACE_FLAGS.iter().sum(), 0)]));
        rules.extend(NAMESPACE_FLAGS.map(|flag| answer(name, libc::EPERM, &[flags(flag, flag)])));
    }

    rules.extend(SOCKET_FAMILIES.map(|family| allow("socket", &[equal(0, family as u64)])));
    rules.push(allow("socketpair", &[equal(0, libc::AF_UNIX as u64)]));
    let core = libc::RLIMIT_CORE as u64;
    for resource in (0..RESOURCES).filter(|resource| *resource != core) {
        rules.extend([
            allow("setrlimit", &[equal(0, resource)]),
            allow("prlimit64", &[equal(1, resource)]),
        ]);
    }

    // Lowering the core dump limit to 0 would turn piped handlers back on. gpg and ssh-agent do
    // that and exit if it fails, so the call succeeds without effect.
    rules.push(allow("prlimit64", &[equal(1, core), equal(2, 0)]));
    rules.push(answer(
        "prlimit64",
        0,
        &[equal(1, core), Condition::NotEqual { index: 2, value: 0 }],
    ));
    rules.push(answer("setrlimit", 0, &[equal(0, core)]));
    rules.extend(ALLOWED.iter().map(|name| allow(name, &[])));
    rules
}

/// Adds the rules to `filter`, which must come from [`empty_filter`]. The `granted` calls are
/// allowed in addition, with any arguments.
pub(crate) fn add_rules(
    filter: &mut ScmpFilterContext,
    granted: &[String],
) -> Result<(), SeccompError> {
    for rule in rules().into_iter().filter(|rule| !granted.iter().any(|name| name == rule.name)) {
        let compare = |condition: &Condition| match *condition {
            Condition::Equal { index, value } => {
                ScmpArgCompare::new(index, ScmpCompareOp::Equal, value)
            }
            Condition::NotEqual { index, value } => {
                ScmpArgCompare::new(index, ScmpCompareOp::NotEqual, value)
            }
            Condition::MaskedEqual { index, mask, value } => {
                ScmpArgCompare::new(index, ScmpCompareOp::MaskedEqual(mask), value)
            }
        };
        let comparisons: Vec<_> = rule.conditions.iter().map(compare).collect();
        let action = rule.errno.map_or(ScmpAction::Allow, ScmpAction::Errno);
        filter.add_rule_conditional(action, ScmpSyscall::from_name(rule.name)?, &comparisons)?;
    }

    granted.iter().try_for_each(|name| {
        filter.add_rule(ScmpAction::Allow, ScmpSyscall::from_name(name)?).map(drop)
    })
}

/// A filter that allows nothing. It covers one architecture, so a call through the 32-bit ABI kills
/// its thread. That ABI would be a second way into the kernel.
pub(crate) fn empty_filter() -> Result<ScmpFilterContext, SeccompError> {
    ScmpFilterContext::new(ScmpAction::Errno(libc::ENOSYS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_known_and_stands_once() {
        let rules = rules();
        for name in ALLOWED {
            assert!(ScmpSyscall::from_name(name).is_ok(), "{name} is unknown");
            assert_eq!(
                rules.iter().filter(|rule| rule.name == *name).count(),
                1,
                "{name} has several rules"
            );
        }
    }
}

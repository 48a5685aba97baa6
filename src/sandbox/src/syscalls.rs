//! The system calls that a confined process may make. Must not know how a filter is made of them.
//!
//! Every other call fails with ENOSYS, as on an older kernel, so that programs fall back: from `clone3`, whose flags a filter
//! cannot see, to `clone`; from `io_uring` to `epoll`. Left out on purpose: mounts, modules, keyrings, `bpf`, `perf_event_open`,
//! `userfaultfd`, file handles, memory policies, setting clocks, and the memory and descriptors of other processes.

/// Names of the 64-bit calls that are allowed. libseccomp knows each since 2.5.2, also where an architecture lacks it.
#[rustfmt::skip]
pub(crate) const ALLOWED: &[&str] = &[
    // Reading and writing.
    "read", "readv", "pread64", "preadv", "preadv2", "write", "writev", "pwrite64", "pwritev", "pwritev2", "lseek", "sendfile",
    "splice", "tee", "vmsplice", "copy_file_range", "readahead", "fadvise64", "fallocate", "truncate", "ftruncate", "fsync",
    "fdatasync", "sync", "syncfs", "sync_file_range",
    // Descriptors. No confined process has the terminal of whoever started it, so `ioctl` cannot type into that.
    "open", "openat", "openat2", "creat", "close", "close_range", "dup", "dup2", "dup3", "pipe", "pipe2", "fcntl", "flock",
    "ioctl", "memfd_create",
    // Names and folders. Without capabilities `mknod` makes only pipes and sockets.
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
    // Scheduling and accounts.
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
    // Harmless with some arguments only: each filter narrows these.
    "clone", "unshare", "personality", "socket", "socketpair", "setrlimit", "prlimit64",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_known_and_stands_once() {
        for (index, name) in ALLOWED.iter().enumerate() {
            assert!(libseccomp::ScmpSyscall::from_name(name).is_ok(), "{name} is unknown");
            assert!(!ALLOWED[..index].contains(name), "{name} stands twice");
        }
    }
}

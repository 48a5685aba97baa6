//! Checks whether this machine and this user can isolate builds and instances. Each failed check
//! gives the reason and a fix. The checks leave no changes behind. Used by `swell doctor` and
//! `swell dev`.

use std::{
    fs, io,
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use landlock::{AccessNet, CompatLevel, Compatible, Ruleset, RulesetAttr};
use nix::{
    sched::{CloneFlags, unshare},
    unistd::geteuid,
};
use serde::Serialize;

use super::cgroup::{Cgroup, Limits};

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The name of the feature, such as `user namespaces`.
    pub name: &'static str,
    /// Whether the feature works here.
    pub ok: bool,
    /// Whether isolation requires the feature.
    pub required: bool,
    /// The finding, in one line.
    pub reason: String,
    /// How to fix the problem, if the check failed.
    pub fix: Option<String>,
}

/// How far commands can be isolated here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Containers for builds, control groups and users for instances.
    Full,
    /// Commands can only run as plain processes, which only `swell dev` and the demo allow.
    None {
        /// The first required check that failed.
        why: String,
    },
}

/// The results of all checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct IsolationReport {
    /// The checks, in the order in which they ran.
    pub checks: Vec<Check>,
    /// The level of isolation that the checks allow.
    pub level: Level,
}

/// Runs all checks. Blocks for tens of milliseconds, so do not call it from an async task.
pub fn probe() -> IsolationReport {
    let checks = vec![
        root(),
        user_namespaces(),
        cgroups(),
        limits(),
        seccomp(),
        read_only_mounts(),
        port_rules(),
        volumes(),
        overlay(),
        process_namespaces(),
        host_names(),
        writable_layers(),
    ];

    let failed = checks.iter().find(|check| check.required && !check.ok);
    let level = failed.map_or(Level::Full, |check| Level::None {
        why: format!("{}: {}", check.name, check.reason),
    });
    IsolationReport { checks, level }
}

fn root() -> Check {
    let ok = geteuid().is_root();
    Check {
        name: "root",
        ok,
        required: true,
        reason: if ok {
            "running as root".to_owned()
        } else {
            format!("running as user {}", geteuid())
        },
        fix: (!ok).then(|| {
            "run the runner and the agent as root; they drop privileges for builds and services"
                .to_owned()
        }),
    }
}

fn user_namespaces() -> Check {
    let flags = CloneFlags::CLONE_NEWUSER
        | CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWPID
        | CloneFlags::CLONE_NEWNET;
    let tried = try_in_child(move || unshare(flags).map_err(io::Error::from));
    let setting =
        |path: &str| fs::read_to_string(path).ok().and_then(|text| text.trim().parse::<u64>().ok());
    let fix = if setting("/proc/sys/user/max_user_namespaces") == Some(0) {
        "sysctl -w user.max_user_namespaces=10000"
    } else if setting("/proc/sys/kernel/unprivileged_userns_clone") == Some(0) {
        "sysctl -w kernel.unprivileged_userns_clone=1"
    } else if setting("/proc/sys/kernel/apparmor_restrict_unprivileged_userns") == Some(1) {
        "sysctl -w kernel.apparmor_restrict_unprivileged_userns=0, or give swell an AppArmor profile with `userns`"
    } else {
        "inside a container, allow namespaces (`--privileged`, or `--security-opt seccomp=unconfined --cap-add SYS_ADMIN`)"
    };

    check(
        "user namespaces",
        true,
        tried,
        "user, mount, pid and network namespaces can be made",
        fix,
    )
}

/// Checks that this process may create process namespaces.
pub fn process_namespaces() -> Check {
    let tried = try_in_child(|| Ok(unshare(CloneFlags::CLONE_NEWPID)?));
    let fix = "run as root; under systemd, install this version's unit, whose `RestrictNamespaces` allows `pid`";
    check("process namespaces", false, tried, "instances cannot see each other's processes", fix)
}

fn host_names() -> Check {
    let tried =
        try_in_child(|| Ok(unshare(CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWCGROUP)?));
    let fix = "run as root; under systemd, install this version's unit, whose `RestrictNamespaces` allows `uts` and `cgroup`";
    check(
        "host names",
        false,
        tried,
        "instances get their own host names and see their limits",
        fix,
    )
}

fn writable_layers() -> Check {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let version: Vec<u32> = release.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    let tried = if !geteuid().is_root() {
        Err("without root, instances write to the unpacked release itself".to_owned())
    } else if version[..] < [5, 19][..] {
        Err(format!("on Linux {}, releases are read-only, and images do not run", release.trim()))
    } else {
        crate::volume::probe().map_err(|why| format!("instances write to memory, because {why}"))
    };
    let fix = "run as root on Linux 5.19 or later, with e2fsprogs and the kernel's module `loop`";
    check("writable layers", false, tried, "instances can write beside their code", fix)
}

/// Checks which hierarchies exist, and whether a group can be created in each.
fn cgroups() -> Check {
    let group = Cgroup::new(&probe_path());
    let tried = group.and_then(|group| {
        let created = group.create();
        // Remove the group even after a failure, because it may exist in some hierarchies.
        let removed = group.remove();
        created.and(removed).map(|()| group)
    });
    let found = tried.as_ref().map_or(String::new(), |group| group.describe());
    let fix = "run as root where /sys/fs/cgroup is writable; inside a container: `--privileged --cgroupns=host`";
    check("control groups", true, tried.map(drop), &found, fix)
}

/// Checks that the controllers needed for limits are available.
fn limits() -> Check {
    let all = Limits {
        memory_bytes: Some(64 << 20),
        cpu_cores: Some(1.0),
        pids: Some(100),
        nofile: None,
    };
    let tried = Cgroup::new(&probe_path()).and_then(|group| {
        let limited = group.create().and_then(|()| group.limit(&all));
        let removed = group.remove();
        limited.and(removed)
    });
    let fix = "boot with `cgroup_enable=memory swapaccount=1`, or mount the missing controllers";
    check("resource limits", true, tried, "memory, processor and process limits can be set", fix)
}

/// A unique control group path, even among concurrent probes in this process.
fn probe_path() -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("/groundswell/probe-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

fn seccomp() -> Check {
    let actions =
        fs::read_to_string("/proc/sys/kernel/seccomp/actions_avail").and_then(|actions| {
            let has_errno = actions.split_whitespace().any(|action| action == "errno");
            if has_errno {
                Ok(())
            } else {
                Err(io::Error::other("seccomp filters cannot deny system calls on this kernel"))
            }
        });
    check(
        "seccomp",
        true,
        actions,
        "system call filters are available",
        "use a kernel with CONFIG_SECCOMP_FILTER",
    )
}

fn read_only_mounts() -> Check {
    let tried = try_in_child(|| {
        unshare(CloneFlags::CLONE_NEWNS)?;
        let change = libc::mount_attr {
            attr_set: libc::MOUNT_ATTR_RDONLY,
            attr_clr: 0,
            propagation: 0,
            userns_fd: 0,
        };
        // SAFETY: a constant string, and a structure with its size, as mount_setattr(2) documents.
        let changed = unsafe {
            libc::syscall(
                libc::SYS_mount_setattr,
                libc::AT_FDCWD,
                c"/".as_ptr(),
                0,
                &raw const change,
                size_of_val(&change),
            )
        };
        if changed == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    });

    check(
        "read-only mounts",
        true,
        tried,
        "services can be given a root of their own",
        "run as root on Linux 5.12 or later",
    )
}

fn port_rules() -> Check {
    let tried = Ruleset::default()
        .set_compatibility(CompatLevel::HardRequirement)
        .handle_access(AccessNet::BindTcp);
    let tried = tried
        .map(drop)
        .map_err(|_| "without Landlock's rules for ports a service can bind any port that is free");
    check(
        "port rules",
        false,
        tried,
        "services can be kept to their ports",
        "use Linux 6.7 or later with Landlock enabled",
    )
}

/// Checks for volume support. It is optional here, because targets do not need it. A runner checks
/// it when it starts.
fn volumes() -> Check {
    let fix = "install e2fsprogs and mount, and load the kernel's module `loop`";
    check(
        "disks of builds",
        false,
        crate::volume::probe(),
        "loop devices, mke2fs and mount are there",
        fix,
    )
}

fn overlay() -> Check {
    let tried = try_in_child(|| {
        unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNS).map_err(io::Error::from)?;
        let text = |bytes: &'static [u8]| bytes.as_ptr().cast::<libc::c_char>();
        // An overlay of two read-only layers needs no directory of our own. A user namespace
        // refuses a layer that contains a mount, as /usr and /etc often do.
        // SAFETY: constant strings that end in a zero byte.
        let mounted = unsafe {
            let options = text(b"lowerdir=/usr/share:/usr/sbin\0").cast::<libc::c_void>();
            libc::mount(
                text(b"overlay\0"),
                text(b"/mnt\0"),
                text(b"overlay\0"),
                libc::MS_RDONLY,
                options,
            )
        };
        if mounted == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    });

    check(
        "overlay",
        false,
        tried,
        "overlay mounts work in user namespaces",
        "use a kernel of 5.11 or later with overlayfs",
    )
}

fn check<E: std::fmt::Display>(
    name: &'static str,
    required: bool,
    tried: Result<(), E>,
    found: &str,
    fix: &str,
) -> Check {
    match tried {
        Ok(()) => Check { name, ok: true, required, reason: found.to_owned(), fix: None },
        Err(error) => Check {
            name,
            ok: false,
            required,
            reason: error.to_string(),
            fix: Some(fix.to_owned()),
        },
    }
}

/// Runs `attempt` in a child between fork and exec, so that it cannot affect this process.
/// `attempt` must only make system calls.
fn try_in_child(attempt: impl FnMut() -> io::Result<()> + Send + Sync + 'static) -> io::Result<()> {
    let mut command = Command::new("/bin/true");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // SAFETY: the callers' closures allocate nothing and take no lock: they only make system calls.
    unsafe { command.pre_exec(attempt) };
    command.status().map(drop)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn failed_check_says_what_to_change_and_decides() {
        let report = probe();
        for check in &report.checks {
            assert!(!check.reason.is_empty(), "{check:?}");
            assert_eq!(check.ok, check.fix.is_none(), "{check:?}");
        }
        let blocked = report.checks.iter().any(|check| check.required && !check.ok);
        assert_eq!(blocked, report.level != Level::Full, "{report:?}");
    }
}

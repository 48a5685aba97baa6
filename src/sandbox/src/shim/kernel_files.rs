//! The file systems through which an instance sees the kernel: `/dev`, `/sys`, and what is hidden
//! in `/proc`. They follow Docker's defaults. The caller must have its own mount namespace.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
};

use super::private_root::mount_new;

const LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];

/// The most terminals of one instance. All instances of a machine share about 3,000.
const TERMINALS_MAX: u32 = 256;

/// What an image finds empty, because it tells of the machine's hardware or of other processes.
#[rustfmt::skip]
pub(super) const MASKED: &[&str] = &[
    "/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys",
    "/proc/latency_stats", "/proc/sched_debug", "/proc/scsi", "/proc/timer_list",
    "/proc/timer_stats", "/sys/devices/virtual/powercap", "/sys/firmware",
];

const CGROUPS: &str = "/sys/fs/cgroup";

/// Mounts a `/dev` for `uid` and `gid` at `dev`, with all but the devices of the host. Terminals
/// get the group `terminal_gid`.
pub(super) fn mount_dev(dev: &Path, (uid, gid): (u32, u32), terminal_gid: u32) -> io::Result<()> {
    let owner = format!("uid={uid},gid={gid}");
    mount_new("tmpfs", dev, &format!("mode=755,size=64m,{owner}"))?;
    LINKS.into_iter().try_for_each(|(link, target)| symlink(target, dev.join(link)))?;
    mount_new("tmpfs", &dev.join("shm"), &format!("mode=1777,{owner}"))?;

    let terminals = dev.join("pts");
    let options =
        format!("newinstance,ptmxmode=0666,mode=0620,gid={terminal_gid},max={TERMINALS_MAX}");
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
    fs::create_dir(&terminals)?;
    mount(Some("devpts"), &terminals, Some("devpts"), flags, Some(options.as_str()))?;

    // A kernel may be built without message queues.
    let queues = dev.join("mqueue");
    mount_new("mqueue", &queues, "").ok();
    [terminals, queues].iter().try_for_each(|it| std::os::unix::fs::chown(it, Some(uid), Some(gid)))
}

/// Mounts a `/sys` at `sys` that shows this process's network, and its control group as the topmost
/// one. Programs read their limits there. Fails under an agent's unit from before that feature.
pub(super) fn mount_sys(sys: &Path) -> io::Result<()> {
    let hierarchies = hierarchies(&fs::read_to_string("/proc/self/mountinfo")?);
    mount_new("sysfs", sys, "")?;
    unshare(CloneFlags::CLONE_NEWCGROUP)?;

    let top = sys.join("fs/cgroup");
    if hierarchies.iter().all(|one| one.name != Path::new("")) {
        mount_new("tmpfs", &top, "mode=755")?;
    }
    for Hierarchy { name, kind, options } in hierarchies {
        mount_new(&kind, &top.join(&name), &options)?;
        // Controllers that share a hierarchy, such as `cpu,cpuacct`, also have a link each.
        let name = name.to_string_lossy();
        for controller in name.split(',').filter(|controller| *controller != name) {
            symlink(&*name, top.join(controller))?;
        }
    }
    Ok(())
}

/// A mount of control groups.
#[derive(Debug, PartialEq)]
struct Hierarchy {
    /// The path below [`CGROUPS`], which is empty in version 2.
    name: PathBuf,
    kind: String,
    options: String,
}

fn hierarchies(mountinfo: &str) -> Vec<Hierarchy> {
    let mut found: Vec<Hierarchy> = mountinfo.lines().filter_map(hierarchy).collect();
    found.sort_by(|one, other| one.name.cmp(&other.name));
    found.dedup_by(|one, other| one.name == other.name);
    found
}

fn hierarchy(line: &str) -> Option<Hierarchy> {
    let (mount, filesystem) = line.split_once(" - ")?;
    let name = Path::new(mount.split(' ').nth(4)?).strip_prefix(CGROUPS).ok()?.to_owned();
    let [kind, _, options] = filesystem.split(' ').collect::<Vec<_>>()[..] else { return None };
    let selects = |option: &&str| {
        !["ro", "rw", "seclabel"].contains(option) && !option.starts_with("release_agent=")
    };
    let options = match kind {
        "cgroup" => options.split(',').filter(selects).collect::<Vec<_>>().join(","),
        "cgroup2" => String::new(),
        _ => return None,
    };
    Some(Hierarchy { name, kind: kind.to_owned(), options })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hierarchies_of_both_versions_are_mounted_with_only_their_controllers() {
        let of = |mountinfo| {
            let all = hierarchies(mountinfo).into_iter();
            Vec::from_iter(
                all.map(|it| format!("{} {} {}", it.name.display(), it.kind, it.options)),
            )
        };
        assert_eq!(of("1 2 0:3 / /sys/fs/cgroup rw - cgroup2 none rw,nsdelegate"), [" cgroup2 "]);
        assert_eq!(
            of("1 2 0:3 / /sys/fs/cgroup ro - tmpfs tmpfs ro\n\
                4 1 0:5 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,release_agent=/a,name=systemd\n\
                6 1 0:7 / /sys/fs/cgroup/cpu,cpuacct rw shared:1 - cgroup cgroup rw,cpu,cpuacct\n\
                8 1 0:9 / /elsewhere rw - cgroup cgroup rw,net_cls"),
            ["cpu,cpuacct cgroup cpu,cpuacct", "systemd cgroup name=systemd"]
        );
    }
}

//! Runs a further command, such as a health probe, inside the running container of a step. The
//! command gets no more than the container's first process has.

use std::{
    convert::Infallible,
    fs::{self, File},
    io,
    path::Path,
};

use caps::CapSet;
use nix::{
    errno::Errno,
    sched::{CloneFlags, setns},
    sys::prctl,
    unistd::{self, Gid, Uid},
};

use super::{
    child, filters,
    process::continue_in,
    record::{CHILD_PID_FILE, read_process},
    spec::ShimSpec,
    step::StepSpec,
};
use crate::cgroup::Cgroup;

/// The namespaces of a container besides that of its processes. The user namespace is last, because
/// the privileges on the host end with it.
const NAMESPACES: [&str; 6] = ["cgroup", "ipc", "uts", "net", "mnt", "user"];

/// Turns this process into `spec.command`, in the container that runs in `dir`.
pub(super) fn join(dir: &Path, spec: &ShimSpec, step: &StepSpec) -> Result<Infallible, String> {
    enter(dir, spec, step).map_err(|error| format!("joining the container: {error}"))?;
    child::execute(spec, &child::environment(spec, &[]))
}

fn enter(dir: &Path, spec: &ShimSpec, step: &StepSpec) -> io::Result<()> {
    let gone = || io::Error::other("it is not running");
    // The shim records this process only once the host's files are out of its reach.
    let first = read_process(dir, CHILD_PID_FILE).map_err(io::Error::other)?.ok_or_else(gone)?;
    let open = |kind: &str| File::open(format!("/proc/{}/ns/{kind}", first.pid));
    let processes = open("pid")?;
    let namespaces = NAMESPACES.into_iter().map(open).collect::<io::Result<Vec<_>>>()?;
    let capabilities = bounding_set(first.pid)?;
    // This proves that all of the above belongs to the container, and not to a later process.
    if !first.is_alive() {
        return Err(gone());
    }

    // Until the command is executed, this process has the host's descriptors and program. The
    // container's root must not be able to inspect it.
    prctl::set_dumpable(false)?;
    Cgroup::new(&spec.cgroup).and_then(|cgroup| cgroup.join()).map_err(io::Error::other)?;
    continue_in(&processes)?;
    for namespace in namespaces {
        setns(namespace, CloneFlags::empty())?;
    }
    confine(step, capabilities)
}

/// The capabilities that the process `pid` could ever have, as a mask.
fn bounding_set(pid: i32) -> io::Result<u64> {
    let status = fs::read(format!("/proc/{pid}/status"))?;
    let status = String::from_utf8_lossy(&status);
    let written = status.lines().find_map(|line| line.strip_prefix("CapBnd:"));
    let mask = written.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.ok_or_else(|| io::Error::other("its capabilities are unknown"))
}

/// Gives up what entering the user namespace granted, and becomes the user of `step`.
fn confine(step: &StepSpec, capabilities: u64) -> io::Result<()> {
    // SAFETY: plain numbers, as close_range(2) documents; nothing is closed before the command is
    // executed.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC)
    })?;
    for number in (0..u64::BITS).filter(|number| capabilities & (1 << number) == 0) {
        // SAFETY: plain numbers, as prctl(2) documents.
        let dropped = unsafe { libc::prctl(libc::PR_CAPBSET_DROP, libc::c_ulong::from(number)) };
        match Errno::result(dropped) {
            // The kernel has fewer than 64 capabilities.
            Ok(_) | Err(Errno::EINVAL) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    filters::install_in_container(true)?;

    unistd::setgroups(&Vec::from_iter(step.groups.iter().copied().map(Gid::from_raw)))?;
    unistd::setgid(Gid::from_raw(step.gid))?;
    unistd::setuid(Uid::from_raw(step.uid))?;
    prctl::set_dumpable(false)?;
    // Root gets the bounding set back when it executes the command.
    [CapSet::Effective, CapSet::Permitted]
        .into_iter()
        .try_for_each(|set| caps::clear(None, set))
        .map_err(io::Error::other)
}

//! Runs an instance of a service: a process in the host's network, with its own control group, user
//! and view of the file system.

use std::{
    convert::Infallible,
    fs::File,
    path::Path,
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    sched::{CloneFlags, setns, unshare},
};

use super::{
    child::{self, Child},
    credentials::Credentials,
    filters::{self, Binding},
    private_root,
    record::{CHILD_PID_FILE, Failure, read_process},
    secrets::{SECRETS_FOLDER, ShimSecrets, variables_in, with_variables},
    spec::{ProcessSpec, ShimSpec},
};
use crate::cgroup::Cgroup;

/// The marker file that is created once the command's namespaces are set up. Before that they still
/// show the host's files, so no process may join them.
const CONFINED_FILE: &str = "confined";
/// How long a probe waits for the marker file.
const CONFINED_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) fn start(
    dir: &Path,
    spec: &ShimSpec,
    process: &ProcessSpec,
    cgroup: &Cgroup,
    secrets: &ShimSecrets,
) -> Result<Child, Failure> {
    let credentials = Credentials::of(process).map_err(|why| Failure {
        what: "look up its user and groups".to_owned(),
        why,
        way_out:
            "create what is missing on this target, or correct `user` and the agent's `[policy]`"
                .to_owned(),
    })?;
    let env =
        with_variables(child::environment(spec, &credentials.variables()), secrets.env.clone());

    let child = child::start(dir, spec, &env, || {
        cgroup.join().map_err(|error| error.to_string())?;
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWIPC)
            .map_err(|errno| format!("making namespaces: {errno}"))?;
        private_root::enter(dir, spec, process, secrets, credentials.identity())
            .map_err(|error| error.to_string())?;
        confine(spec, process, &credentials, Binding::Ports(&process.ports))
    })?;

    File::create(dir.join(CONFINED_FILE)).map_err(|error| Failure {
        what: "record that the instance is running".to_owned(),
        why: error.to_string(),
        way_out: "check that the disk is not full".to_owned(),
    })?;
    Ok(child)
}

/// Turns this process into `spec.command`, in the control group and the namespaces of the instance
/// that runs in `dir`.
pub(super) fn join(
    dir: &Path,
    spec: &ShimSpec,
    process: &ProcessSpec,
) -> Result<Infallible, String> {
    const GONE: &str = "the instance is not running";
    let credentials = Credentials::of(process)?;
    let began = Instant::now();
    while !dir.join(CONFINED_FILE).exists() {
        if began.elapsed() > CONFINED_WITHIN {
            return Err(GONE.to_owned());
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    let instance =
        read_process(dir, CHILD_PID_FILE).map_err(|error| error.to_string())?.ok_or(GONE)?;
    let open = |kind| {
        File::open(format!("/proc/{}/ns/{kind}", instance.pid))
            .map_err(|error| format!("{GONE}: {error}"))
    };
    let namespaces =
        [(open("ipc")?, CloneFlags::CLONE_NEWIPC), (open("mnt")?, CloneFlags::CLONE_NEWNS)];
    Cgroup::new(&spec.cgroup)
        .and_then(|cgroup| cgroup.join())
        .map_err(|error| error.to_string())?;

    // Check this last. It proves that the namespaces are the instance's, and that the instance's
    // exit will kill this process too.
    if !instance.is_alive() {
        return Err(GONE.to_owned());
    }

    for (namespace, kind) in namespaces {
        setns(namespace, kind).map_err(|errno| format!("joining the instance: {errno}"))?;
    }
    let env = with_variables(
        child::environment(spec, &credentials.variables()),
        variables_in(Path::new(SECRETS_FOLDER)),
    );
    confine(spec, process, &credentials, Binding::Nothing)?;
    child::execute(spec, &env)
}

/// Drops every privilege that was not granted. The user is switched last, because that user's other
/// processes can reach this one from then on.
fn confine(
    spec: &ShimSpec,
    process: &ProcessSpec,
    credentials: &Credentials,
    binding: Binding<'_>,
) -> Result<(), String> {
    // A descriptor that the agent inherited may lead out of the instance's root. SAFETY: plain
    // numbers, as close_range(2) documents; nothing is closed before the command is executed.
    let marked =
        unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) };
    Errno::result(marked).map_err(|errno| format!("closing descriptors: {errno}"))?;
    child::limit_open_files(spec.limits.nofile)?;
    filters::install(&process.syscalls, binding)?;
    credentials.assume()
}

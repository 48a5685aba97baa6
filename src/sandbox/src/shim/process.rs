//! Runs an instance of a service: a process with its own control group, namespaces, user and view
//! of the file system.

use std::{
    convert::Infallible,
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    sched::{CloneFlags, setns, unshare},
    sys::{
        stat::{Mode, umask},
        wait::{WaitStatus, waitpid},
    },
    unistd::{ForkResult, fork, gethostname, sethostname},
};

use super::{
    child::{self, Child},
    credentials::Credentials,
    editable_files,
    filters::{self, Binding},
    init::{Init, NewNamespace},
    private_root::NewRoot,
    record::{CHILD_PID_FILE, Failure, read_process},
    root_parts::RootParts,
    secrets::{SECRETS_FOLDER, ShimSecrets, variables_in, with_variables},
    spec::{Isolation, ProcessSpec, ShimSpec},
};
use crate::cgroup::Cgroup;

/// The marker file that is created once the command's namespaces are set up. Before that they still
/// show the host's files, so no process may join them.
const CONFINED_FILE: &str = "confined";
/// How long a probe waits for the marker file.
const CONFINED_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The entry point of images with s6-overlay, which refuses to run unless it is process 1.
const OWN_INIT: &str = "/init";

/// Moves the shim, and so its command, into the private network that the spec in `dir` names.
pub(super) fn enter_network(dir: &Path) -> io::Result<()> {
    // An invalid spec is reported later, in the exit record.
    if let Ok(ShimSpec { kind: Isolation::Process(process), .. }) = ShimSpec::read(dir)
        && let Some(network) = &process.network
    {
        setns(File::open(&network.namespace)?, CloneFlags::CLONE_NEWNET)?;
    }
    Ok(())
}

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
    take_host_name(process).map_err(unsupported("set its host name"))?;
    let env = with_variables(environment(spec, process, &credentials), secrets.env.clone());

    let parts = RootParts::create(dir, process, credentials.identity())
        .map_err(unsupported("create its writable layer and its user namespace"))?;
    let namespace = NewNamespace::begin().map_err(unsupported("create its process namespace"))?;
    let init = match &namespace {
        Some(namespace) if spec.command[0] != OWN_INIT => {
            Some(Init::start(namespace).map_err(unsupported("start its first process"))?)
        }
        _ => None,
    };

    let child = child::start(dir, spec, &env, namespace, || {
        cgroup.join().map_err(|error| error.to_string())?;
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWIPC)
            .map_err(|errno| format!("making namespaces: {errno}"))?;
        NewRoot {
            scratch: dir,
            cwd: &spec.cwd,
            process,
            parts: &parts,
            own: credentials.identity(),
        }
        .enter(secrets)
        .map_err(|error| error.to_string())?;
        confine(
            spec,
            process,
            &credentials,
            parts.image_ids.as_ref(),
            Binding::Ports(&process.ports),
        )
    })?;

    File::create(dir.join(CONFINED_FILE)).map_err(|error| Failure {
        what: "record that the instance is running".to_owned(),
        why: error.to_string(),
        way_out: "check that the disk is not full".to_owned(),
    })?;
    if let Some(layer) = parts.layer {
        layer.keep(dir);
    }
    editable_files::keep_current(parts.editable);
    Ok(Child { init, ..child })
}

fn host_name(process: &ProcessSpec) -> Option<&str> {
    process.network.as_ref()?.host_name.as_deref()
}

/// Gives the shim, and so its command, the instance's host name. Under the agent's unit of version
/// 0.2.0 that is forbidden, and the instance keeps the machine's name.
fn take_host_name(process: &ProcessSpec) -> io::Result<()> {
    let Some(name) = host_name(process) else { return Ok(()) };
    match unshare(CloneFlags::CLONE_NEWUTS) {
        Err(Errno::EPERM | Errno::EINVAL) => Ok(()),
        unshared => Ok(unshared.and_then(|()| sethostname(name))?),
    }
}

/// The command's variables. Servers such as that of Next.js listen on `HOSTNAME`, so it is set only
/// where it leads to the instance's address.
fn environment(
    spec: &ShimSpec,
    process: &ProcessSpec,
    credentials: &Credentials,
) -> Vec<(String, String)> {
    let mut defaults = credentials.variables().to_vec();
    if let Some(name) = host_name(process)
        && gethostname().is_ok_and(|present| present == name)
    {
        defaults.push(("HOSTNAME", name));
    }
    child::environment(spec, &defaults)
}

fn unsupported(what: &str) -> impl FnOnce(io::Error) -> Failure {
    move |error| Failure {
        what: what.to_owned(),
        why: error.to_string(),
        way_out: "`swell doctor` on the target says what that machine allows".to_owned(),
    }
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
    let open =
        |kind| other_namespace(instance.pid, kind).map_err(|error| format!("{GONE}: {error}"));
    let not_joined = |errno| format!("joining the instance: {errno}");
    let users = open("user")?;
    let namespaces = [
        (open("net")?, CloneFlags::CLONE_NEWNET),
        (open("ipc")?, CloneFlags::CLONE_NEWIPC),
        (open("uts")?, CloneFlags::CLONE_NEWUTS),
        (open("cgroup")?, CloneFlags::CLONE_NEWCGROUP),
        (open("mnt")?, CloneFlags::CLONE_NEWNS),
    ];
    if let Some(processes) = open("pid")? {
        continue_in(&processes).map_err(not_joined)?;
    }
    Cgroup::new(&spec.cgroup)
        .and_then(|cgroup| cgroup.join())
        .map_err(|error| error.to_string())?;

    // Check this last. It proves that the namespaces are the instance's, and that the instance's
    // exit will kill this process too.
    if !instance.is_alive() {
        return Err(GONE.to_owned());
    }

    for (namespace, kind) in namespaces {
        namespace.map_or(Ok(()), |namespace| setns(namespace, kind)).map_err(not_joined)?;
    }
    let env = with_variables(
        environment(spec, process, &credentials),
        variables_in(Path::new(SECRETS_FOLDER)),
    );
    confine(spec, process, &credentials, users.as_ref(), Binding::Nothing)?;
    child::execute(spec, &env)
}

/// Opens a namespace of the process `pid`, unless this process is in it already.
fn other_namespace(pid: i32, kind: &str) -> io::Result<Option<File>> {
    // The kernel may be built without this kind of namespace.
    let own = match fs::metadata(format!("/proc/self/ns/{kind}")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        own => own?,
    };
    let theirs = File::open(format!("/proc/{pid}/ns/{kind}"))?;
    Ok((theirs.metadata()?.ino() != own.ino()).then_some(theirs))
}

/// Returns in a new child in the process `namespace`. This process exits with the child's status.
pub(super) fn continue_in(namespace: &File) -> nix::Result<()> {
    setns(namespace, CloneFlags::CLONE_NEWPID)?;
    // SAFETY: this process has one thread, so the child may do anything that the parent may.
    let ForkResult::Parent { child } = unsafe { fork() }? else { return Ok(()) };
    std::process::exit(match waitpid(child, None)? {
        WaitStatus::Exited(_, status) => status,
        WaitStatus::Signaled(_, signal, _) => 128 + signal as i32,
        _ => 1,
    })
}

/// Drops every privilege that was not granted. The user is switched last, because that user's other
/// processes can reach this one from then on.
fn confine(
    spec: &ShimSpec,
    process: &ProcessSpec,
    credentials: &Credentials,
    users: Option<&File>,
    on_host: Binding<'_>,
) -> Result<(), String> {
    // A descriptor that the agent inherited may lead out of the instance's root. SAFETY: plain
    // numbers, as close_range(2) documents; nothing is closed before the command is executed.
    let marked =
        unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) };
    Errno::result(marked).map_err(|errno| format!("closing descriptors: {errno}"))?;
    umask(Mode::from_bits_truncate(0o022));
    child::limit_open_files(spec.limits.nofile)?;
    credentials.share_output().map_err(|errno| format!("sharing the output: {errno}"))?;
    credentials.enter(users).map_err(|errno| format!("entering the user namespace: {errno}"))?;

    let binding = if process.network.is_some() { Binding::Anything } else { on_host };
    let mut granted = process.syscalls.clone();
    if process.image.is_some() {
        granted.extend(filters::calls_of_images());
    }
    filters::install(&granted, binding)?;
    credentials.assume()
}

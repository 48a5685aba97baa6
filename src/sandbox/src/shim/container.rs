//! Runs a command in an OCI container, using youki's libcontainer. The shim stages the root in its
//! own mount namespace, creates the container, brings up loopback and starts the container. Only
//! this module and `oci` depend on libcontainer.
//!
//! The root is on a tmpfs that only the shim's mount namespace sees, for two reasons. First, the
//! container's root user is unprivileged on the host, so it could not traverse
//! `/var/lib/groundswell` to reach bind sources below it. Second, the mounts disappear with the
//! shim, however it dies.

use std::{
    collections::HashMap,
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::fs::{DirBuilderExt, fchown, lchown, symlink},
    },
    path::{Component, Path, PathBuf},
};

use caps::{CapSet, Capability};
use libcontainer::{
    container::{Container, builder::ContainerBuilder},
    oci_spec::runtime::Spec,
    syscall::syscall::SyscallType,
    workload::{
        Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError,
        default::DefaultExecutor,
    },
};
use nix::{
    fcntl::{OFlag, ResolveFlag, open},
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
    sys::{
        prctl,
        resource::{Resource, setrlimit},
        signal::Signal,
        stat::Mode,
    },
    unistd::{self, Pid, pipe2},
};

use super::{
    child::Child,
    filters,
    inherited::reset_inherited,
    oci::{self, ResolvedBind},
    private_root::{attach, copy_mounts},
    record::{CHILD_PID_FILE, Failure, write_process},
    secrets::{SECRETS_FOLDER, ShimSecrets, not_written},
    spec::{Bind, ContainerSpec, ImageSpec, Isolation, ShimSpec},
    step::{Staging, allow_setuid, make_public_dir, refuse_links_between},
};
use crate::egress::{RelayProcess, raise_loopback};
use crate::hub::Hub;
use crate::overlay::Overlay;
use swell_system::{error_chain::chain, files::FileError, removal::remove_tree};

/// Directories that exist on every system. The staging tmpfs, which only the shim sees, is mounted
/// on the first one that hides nothing that the shim needs.
const STAGING_PLACES: [&str; 5] = ["/mnt", "/media", "/srv", "/opt", "/home"];
/// The paths besides `/usr` in which programs are found. Symlinks are copied, and directories are
/// bind-mounted like `/usr`.
const SYSTEM_DIRS: [&str; 9] =
    ["bin", "sbin", "lib", "lib32", "lib64", "libx32", "libo32", "libn32", "etc/alternatives"];

/// Opens the hub that the spec in `dir` names. The shim holds it, so it outlives its creator.
pub(super) fn open_hub(dir: &Path) -> io::Result<Option<Hub>> {
    // An invalid spec is reported later, in the exit record.
    let Ok(ShimSpec { kind: Isolation::Container(container), .. }) = ShimSpec::read(dir) else {
        return Ok(None);
    };
    container.group.map(|group| Hub::open(&group.hub)).transpose()
}

pub(super) fn start(
    dir: &Path,
    spec: &ShimSpec,
    container: &ContainerSpec,
    secrets: &ShimSecrets,
    hub: Option<&Hub>,
) -> Result<Child, Failure> {
    let mut staged = stage(dir, container).map_err(|error| Failure {
        what: "prepare the container's root".to_owned(),
        why: error.to_string(),
        way_out: "mounting needs root and a kernel that allows it; `swell doctor` says what this machine allows".to_owned(),
    })?;
    if let Some((step, image)) = container.step.as_ref().zip(container.image.as_ref()) {
        let id_base = container.id_base;
        let staging = Staging { place: staged.place, scratch: &image.scratch, id_base, secrets };
        let mounts = staging.prepare(&step.mounts);
        staged.binds.extend(mounts.map_err(|error| failure(format!("mounting: {error}")))?);
        staged.binds.sort_by_key(|bind| bind.destination.components().count());
        refuse_links_between(&staged.binds)?;
    } else if secrets.gives_any() {
        let source = staged.place.join("secrets");
        secrets.write(&source, container.id_base).map_err(not_written)?;
        staged.binds.push(ResolvedBind {
            source,
            destination: SECRETS_FOLDER.into(),
            read_only: true,
        });
    }

    let user = container.id_base + container.step.as_ref().map_or(0, |step| step.uid);
    let pipe = || output_pipe(user).map_err(|error| failure(format!("creating a pipe: {error}")));
    let (stdout, child_stdout) = pipe()?;
    let (stderr, child_stderr) = pipe()?;

    // The relay uses the last id of the container's range, which is not mapped into the container.
    let egress = container.egress.as_deref();
    let relay_id = container.id_base + (ContainerSpec::ID_COUNT - 1);
    let member = container.group.as_ref().map(|group| group.member);
    let mut container = create(spec, container, &staged, secrets, child_stdout, child_stderr)?;
    swell_system::crash::point("shim::after_create");

    let pid =
        container.pid().ok_or_else(|| failure("libcontainer gave no process id".to_owned()))?;
    let pid = Pid::from_raw(pid.as_raw());
    write_process(&dir.join(CHILD_PID_FILE), pid).map_err(|error| failure(error.to_string()))?;
    swell_system::crash::point("shim::after_child");
    if let Err(error) = raise_loopback(pid) {
        tracing::warn!(%error, "failed to raise the container's loopback");
    }
    if let Some((hub, member)) = hub.zip(member) {
        hub.attach(pid, member).map_err(|error| failure(format!("linking it: {error}")))?;
    }

    staged.add_etc_dirs().map_err(|error| failure(error.to_string()))?;
    let relay = egress.map(|egress| RelayProcess::start(pid, egress, relay_id)).transpose();
    let relay = relay.map_err(|error| failure(format!("opening its network: {error}")))?;
    container.start().map_err(|error| failure(chain(&error)))?;
    Ok(Child { init: None, pid, stdout, stderr, relay })
}

/// Creates a pipe that `owner` can reopen, as `> /dev/stderr` does, and returns its read and write
/// ends. A build that reopens it for reading only gets back its own output. Everything that reaches
/// the shim is still masked.
fn output_pipe(owner: u32) -> io::Result<(OwnedFd, OwnedFd)> {
    let (reader, writer) = pipe2(OFlag::O_CLOEXEC)?;
    fchown(&writer, Some(owner), None)?;
    Ok((reader, writer))
}

fn failure(why: String) -> Failure {
    let way_out = if why.contains("not found in $PATH") {
        "an image needs /bin/sh, and `host` has what this machine has in /usr: install it there, or correct the command"
    } else {
        "`swell doctor` says what this machine allows; shim.log has more"
    };
    Failure { what: "create the container".to_owned(), why, way_out: way_out.to_owned() }
}

fn create(
    spec: &ShimSpec,
    container: &ContainerSpec,
    staged: &Staged,
    secrets: &ShimSecrets,
    stdout: OwnedFd,
    stderr: OwnedFd,
) -> Result<Container, Failure> {
    // Otherwise the container would inherit the supplementary groups of the shim's parent.
    unistd::setgroups(&[])
        .map_err(|errno| failure(format!("giving up supplementary groups: {errno}")))?;
    // The shim's hard limit may be 0, which the container's root could not raise.
    if let Err(errno) = setrlimit(Resource::RLIMIT_CORE, oci::NO_CORE_DUMPS, oci::NO_CORE_DUMPS) {
        tracing::warn!(%errno, "failed to turn off core dumps to piped handlers");
    }

    let bundle = staged.place.join("bundle");
    let state = staged.place.join("state");
    let prepare = || {
        fs::DirBuilder::new().mode(0o700).create(&bundle)?;
        fs::DirBuilder::new().mode(0o700).create(&state)?;
        let config = oci::config(spec, container, &staged.root, &staged.binds, secrets);
        fs::write(bundle.join("config.json"), serde_json::to_vec(&config)?)
    };

    prepare().map_err(|error| failure(format!("writing the bundle: {error}")))?;
    ContainerBuilder::new("c".to_owned(), SyscallType::default())
        .with_executor(Execute { default: DefaultExecutor {}, is_step: container.step.is_some() })
        .with_stdout(stdout)
        .with_stderr(stderr)
        .with_root_path(state)
        .map(|builder| builder.as_init(&bundle).with_systemd(false).with_detach(true))
        .and_then(|builder| builder.build())
        .map_err(|error| failure(chain(&error)))
}

/// Wraps libcontainer's default executor. Before the exec, it ties the process to the shim's life,
/// resets the shim's inherited settings, and installs the seccomp filter.
#[derive(Clone)]
struct Execute {
    default: DefaultExecutor,
    is_step: bool,
}

impl Executor for Execute {
    fn validate(&self, spec: &Spec) -> Result<(), ExecutorValidationError> {
        // A step's missing program is a mistake of its author, which `exec` reports as one.
        if self.is_step { Ok(()) } else { self.default.validate(spec) }
    }

    fn setup_envs(&self, envs: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        self.default.setup_envs(envs)
    }

    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        // Process 1 dies with the shim and takes its pid namespace along, because a build is
        // useless once nobody reads its output.
        let prepared = prctl::set_pdeathsig(Signal::SIGKILL)
            .and_then(|()| reset_inherited())
            .and_then(|()| filters::install_in_container(self.is_step))
            .and_then(|()| drop_admin_capability());
        let error = match prepared {
            Ok(()) => match self.default.exec(spec) {
                Ok(()) => return Ok(()),
                Err(error) => chain(&error),
            },
            Err(errno) => errno.to_string(),
        };

        // The shim no longer listens for errors, so print to the output, where a user will look.
        // Exit with 126 as a shell does.
        eprintln!("cannot execute the command: {error}");
        std::process::exit(126)
    }
}

/// Gives up what a step held only to install its seccomp filter.
fn drop_admin_capability() -> nix::Result<()> {
    let give_up = |set| caps::drop(None, set, Capability::CAP_SYS_ADMIN);
    [CapSet::Effective, CapSet::Permitted]
        .into_iter()
        .try_for_each(give_up)
        .map_err(|_| nix::Error::EPERM)
}

/// The container's root as the shim's mount namespace sees it.
struct Staged {
    /// The staging tmpfs, which also holds the secrets and libcontainer's files.
    place: &'static Path,
    root: PathBuf,
    binds: Vec<ResolvedBind>,
    /// The host's `/etc` directories whose mount points exist but which are not mounted yet.
    etc_dirs: Vec<PathBuf>,
}

impl Staged {
    /// Mounts the `/etc` directories in the shim's namespace, from where they propagate into the
    /// created container. libcontainer would take four times as long for each, and would first read
    /// the mount table a dozen times.
    fn add_etc_dirs(&self) -> Result<(), StageError> {
        self.etc_dirs.iter().try_for_each(|host| {
            let tree = copy_mounts(
                host,
                ResolveFlag::empty(),
                libc::MOUNT_ATTR_RDONLY | libc::MOUNT_ATTR_NODEV,
            );
            tree.and_then(|tree| attach(&tree, &below(&self.root, host)))
                .map_err(filing("binding", host))
        })
    }
}

/// Why the container's root could not be staged.
#[derive(Debug, thiserror::Error)]
enum StageError {
    #[error("{0}: {1}")]
    Mount(String, nix::Error),
    #[error("{0}: {1}")]
    File(String, io::Error),
    #[error(transparent)]
    Overlay(#[from] FileError),
    #[error("none of {STAGING_PLACES:?} can be used as a temporary mount point")]
    NoPlace,
}

fn stage(dir: &Path, container: &ContainerSpec) -> Result<Staged, StageError> {
    unshare(CloneFlags::CLONE_NEWNS).map_err(mounting("making a mount namespace"))?;

    // With slave propagation, later unmounts on the host apply here too, so the shim keeps no disk
    // busy. Nothing propagates back.
    let none: Option<&str> = None;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none)
        .map_err(mounting("making mounts private"))?;

    // Open the sources before the tmpfs covers any path, and in the namespace in which they will be
    // bound.
    let sources = container.binds.iter().map(open_source).collect::<Result<Vec<_>, _>>()?;
    let place = staging_place(dir).ok_or(StageError::NoPlace)?;

    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("groundswell"), place, Some("tmpfs"), flags, Some("mode=0755,size=16m"))
        .map_err(mounting("mounting a tmpfs"))?;
    let root = place.join("root");
    let held = place.join("binds");
    make_dir(&root)?;
    make_dir(&held)?;

    let mounted = root.clone();
    let (root, mut binds, etc_dirs) = match &container.image {
        Some(image) if container.step.is_some() => (empty_upper(image)?, Vec::new(), Vec::new()),
        Some(image) => (upper_layer(image)?, Vec::new(), Vec::new()),
        None => {
            let etc_dirs = oci::etc_dirs();
            build_root(&root, &etc_dirs, container.id_base)?;
            (root.clone(), host_system(&root)?, etc_dirs)
        }
    };

    for (index, (bind, source)) in container.binds.iter().zip(&sources).enumerate() {
        let point = held.join(index.to_string());
        if source.is_dir {
            make_dir(&point)?;
        } else {
            make_file(&point)?;
        }

        let what = format!("binding {}", bind.source.display());
        let from = format!("/proc/self/fd/{}", source.fd.as_raw_fd());
        mount(Some(from.as_str()), &point, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)
            .map_err(mounting(&what))?;
        if bind.owned_by_container {
            crate::overlay::hand_over(&point, container.id_base)
                .map_err(filing("handing over", &bind.source))?;
        }

        // Create the mount point if it is on the root file system. If it is below another bind, the
        // container's root creates it. The image of a step has it already.
        let earlier = &container.binds[..index];
        let is_nested =
            earlier.iter().any(|other| bind.destination.starts_with(&other.destination));
        if !is_nested && container.step.is_none() {
            make_mount_point(&root, &bind.destination, source.is_dir)?;
        }

        binds.push(ResolvedBind {
            source: point,
            destination: bind.destination.clone(),
            read_only: bind.read_only,
        });
    }

    if let Some(ImageSpec { layers, scratch }) = &container.image {
        Overlay { lower: layers, upper: &root, scratch, id_base: container.id_base }
            .mount(&mounted)?;
    }
    if container.step.is_some() {
        allow_setuid(&mounted).map_err(mounting("allowing setuid programs"))?;
    }

    // Share the tmpfs, so that the mounts of `Staged::add_etc_dirs` reach the container.
    mount(none, place, none, MsFlags::MS_SHARED, none).map_err(mounting("sharing a tmpfs"))?;
    Ok(Staged { place, root: mounted, binds, etc_dirs })
}

/// A directory that a tmpfs can cover without hiding the shim's `dir` or the host's programs.
fn staging_place(dir: &Path) -> Option<&'static Path> {
    let system = fs::canonicalize("/usr").unwrap_or_else(|_| "/usr".into());
    STAGING_PLACES.iter().map(Path::new).find(|place| {
        place.is_dir()
            && !place.is_symlink()
            && !dir.starts_with(place)
            && !system.starts_with(place)
    })
}

fn make_mount_point(root: &Path, destination: &Path, is_dir: bool) -> Result<(), StageError> {
    let inside = below(root, destination);
    make_dirs(root, if is_dir { &inside } else { inside.parent().unwrap_or(root) })?;
    if !is_dir && !inside.exists() {
        make_file(&inside)?;
    }
    Ok(())
}

fn make_file(path: &Path) -> Result<(), StageError> {
    File::create(path).map(drop).map_err(filing("creating", path))
}

fn mounting(what: &str) -> impl FnOnce(nix::Error) -> StageError {
    move |errno| StageError::Mount(what.to_owned(), errno)
}

/// Creates the overlay's upper directory for an image. All mount points are created in it before
/// the overlay is mounted. They hide the image's own entries at those paths, so no symlink from the
/// image is followed on the host.
fn upper_layer(image: &ImageSpec) -> Result<PathBuf, StageError> {
    let upper = empty_upper(image)?;
    for name in ["dev", "etc", "proc", "run", "sys/firmware", "tmp", "var/tmp"] {
        make_dirs(&image.scratch, &upper.join(name))?;
    }
    oci::write_network_files(&upper.join("etc")).map_err(filing("filling", &upper.join("etc")))?;
    Ok(upper)
}

fn empty_upper(image: &ImageSpec) -> Result<PathBuf, StageError> {
    remove_tree(&image.scratch).map_err(filing("removing", &image.scratch))?;
    make_dir(&image.scratch)?;
    let upper = image.upper();
    make_public_dir(&upper).map_err(filing("creating", &upper))?;
    Ok(upper)
}

struct Source {
    fd: OwnedFd,
    is_dir: bool,
}

fn open_source(bind: &Bind) -> Result<Source, StageError> {
    let opening = |errno| StageError::Mount(format!("opening {}", bind.source.display()), errno);
    let fd =
        open(&bind.source, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).map_err(opening)?;
    let is_dir =
        fs::metadata(format!("/proc/self/fd/{}", fd.as_raw_fd())).is_ok_and(|meta| meta.is_dir());
    Ok(Source { fd, is_dir })
}

fn filing(what: &str, path: &Path) -> impl FnOnce(io::Error) -> StageError {
    let what = format!("{what} {}", path.display());
    move |error| StageError::File(what, error)
}

/// The place of a container's absolute `path` in its `root`.
fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

fn make_dir(path: &Path) -> Result<(), StageError> {
    fs::DirBuilder::new().mode(0o755).create(path).map_err(filing("creating", path))
}

/// Creates `path` and its missing parents below `root`. A symlink along the path (`/bin` →
/// `usr/bin`) is refused, not followed.
fn make_dirs(root: &Path, path: &Path) -> Result<(), StageError> {
    let mut current = root.to_owned();
    for part in path.strip_prefix(root).unwrap_or(path).components() {
        let Component::Normal(part) = part else { continue };
        current.push(part);
        match fs::symlink_metadata(&current) {
            Ok(meta) if meta.is_dir() => {}
            Ok(_) => {
                return Err(filing("binding onto", &current)(io::Error::other(
                    "the path must be a directory, but is a link or a file in the image",
                )));
            }
            Err(_) => make_dir(&current)?,
        }
    }
    Ok(())
}

fn build_root(root: &Path, etc_dirs: &[PathBuf], id_base: u32) -> Result<(), StageError> {
    for name in ["dev", "etc", "proc", "run", "tmp", "usr", "var", "var/tmp"] {
        make_dir(&root.join(name))?;
    }
    etc_dirs.iter().try_for_each(|dir| make_dir(&below(root, dir)))?;
    oci::write_etc(&root.join("etc")).map_err(filing("filling", &root.join("etc")))?;
    // The container's root makes missing mount points itself, such as those for devices.
    lchown(root, Some(id_base), Some(id_base)).map_err(filing("handing over", root))
}

/// The read-only binds for `/usr` and the related system directories, following the host's layout.
fn host_system(root: &Path) -> Result<Vec<ResolvedBind>, StageError> {
    let read_only =
        |path: PathBuf| ResolvedBind { source: path.clone(), destination: path, read_only: true };
    let mut binds = vec![read_only("/usr".into())];
    for name in SYSTEM_DIRS {
        let host = Path::new("/").join(name);
        let inside = root.join(name);
        match fs::symlink_metadata(&host) {
            Ok(meta) if meta.is_symlink() => {
                let target = fs::read_link(&host).map_err(filing("reading", &host))?;
                symlink(target, &inside).map_err(filing("linking", &inside))?;
            }
            Ok(meta) if meta.is_dir() => {
                make_dir(&inside)?;
                binds.push(read_only(host));
            }
            _ => {}
        }
    }
    Ok(binds)
}

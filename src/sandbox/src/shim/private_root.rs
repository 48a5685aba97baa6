//! Builds an instance's view of the file system. It starts from an empty root or an image, and
//! mounts only the system directories and the paths in the spec. Anything that is not listed is
//! therefore absent.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd},
        unix::fs::symlink,
    },
    path::Path,
};

use nix::{
    NixPath,
    errno::Errno,
    fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2},
    mount::{MntFlags, MsFlags, mount, umount2},
    sys::stat::{Mode, umask},
    unistd::{chdir, pivot_root},
};

use super::{
    image_root::{self, Identity},
    secrets::{SECRETS_FOLDER, ShimSecrets},
    spec::{Account, BUILD_FOLDERS, ProcessSpec, ShimSpec},
};
use swell_system::files::{FileError, failed};

/// Paths that every instance without an image sees read-only, if they exist on the host.
#[rustfmt::skip]
const SYSTEM: &[&str] = &[
    "/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc", "/opt",
    // Links in /etc lead to these.
    "/run/systemd/resolve", "/run/resolvconf", "/run/NetworkManager", "/var/lib/ca-certificates",
];

/// Paths that every instance sees read-only, even with an image.
#[rustfmt::skip]
const KERNEL: &[&str] = &[
    "/sys", "/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom",
    // These must be read-only, because root can write to them without any capability.
    "/proc/sys", "/proc/sysrq-trigger",
];
/// Empty, writable directories. They are in memory and count toward the instance's memory limit.
const TEMPORARY: [&str; 3] = ["/tmp", "/var/tmp", "/dev/shm"];
const LINKS: [(&str, &str); 4] = [
    ("dev/fd", "/proc/self/fd"),
    ("dev/stdin", "/proc/self/fd/0"),
    ("dev/stdout", "/proc/self/fd/1"),
    ("dev/stderr", "/proc/self/fd/2"),
];
const NONE: Option<&str> = None;

/// The content of one path in the new root.
enum Content {
    /// A detached copy of a host mount tree.
    Tree(File),
    /// Like `Tree`, but skipped if an image already has something at the path.
    Alias(File),
    Temporary,
    Hidden,
}

/// Replaces the root of this process, which must have its own mount namespace. `scratch` can be any
/// directory, and is not modified.
pub(super) fn enter(
    scratch: &Path,
    spec: &ShimSpec,
    process: &ProcessSpec,
    secrets: &ShimSecrets,
    own: Identity<'_>,
) -> Result<(), FileError> {
    let root = Path::new("/");
    umask(Mode::from_bits_truncate(0o022));
    let private = mount(NONE, root, NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE);
    private.map_err(io::Error::from).map_err(failed("make private", root))?;

    let contents = contents(process)?;
    switch_root(scratch, process, own).map_err(failed("replace", root))?;
    // Write the secrets while no host path is mounted.
    if secrets.gives_any() {
        let folder = Path::new(SECRETS_FOLDER);
        // The tool that built the image may have left its own mount point here. If the removal
        // fails, the next step reports the error.
        fs::remove_dir_all(folder).ok();
        secrets.write(folder, own.uid).map_err(failed("fill", folder))?;
    }

    let place_all = |contents: Vec<(&Path, Content)>| {
        contents
            .into_iter()
            .try_for_each(|(path, content)| place(path, &content).map_err(failed("mount", path)))
    };
    let (in_proc, others) = contents.into_iter().partition(|(path, _)| path.starts_with("/proc"));
    place_all(others)?;
    if process.image.is_some() {
        fs::create_dir_all(&spec.cwd).map_err(failed("create", &spec.cwd))?;
    } else if let Account::Dynamic { name, id } = &process.account {
        let lines = [
            ("passwd", format!("{name}:x:{id}:{id}::/tmp:/usr/sbin/nologin")),
            ("group", format!("{name}:x:{id}:")),
        ];
        for (file, line) in lines {
            let path = Path::new("/etc").join(file);
            let copy = Path::new("/run").join(file);
            add_line(&path, &copy, &line).map_err(failed("name the user in", &path))?;
        }
    }

    // Mount /proc last, because a symlink in the image to /proc/1/root would lead root back to the
    // host's files.
    let proc = Path::new("/proc");
    mount_new("proc", proc, "hidepid=invisible").map_err(failed("mount", proc))?;
    place_all(in_proc)?;
    if process.image.is_some() {
        return Ok(());
    }

    let flags = MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(NONE, root, NONE, flags, NONE)
        .map_err(io::Error::from)
        .map_err(failed("make read-only", root))
}

/// The contents of the new root, parents first, so that a longer path overrides a shorter one.
fn contents(process: &ProcessSpec) -> Result<Vec<(&Path, Content)>, FileError> {
    let mut contents = Vec::from(TEMPORARY.map(|path| (Path::new(path), Content::Temporary)));
    let of_host: &[&str] = if process.image.is_none() { SYSTEM } else { &[] };
    let system = of_host.iter().chain(KERNEL).map(Path::new).filter(|path| path.exists());
    for path in
        system.chain(process.read_only.iter().chain(&process.release).map(|path| path.as_path()))
    {
        contents.push((path, Content::Tree(read_only(path).map_err(failed("open", path))?)));
    }

    if let Some(release) = &process.release {
        for alias in BUILD_FOLDERS {
            contents.push((
                Path::new(alias),
                Content::Alias(read_only(release).map_err(failed("open", release))?),
            ));
        }
    }

    contents.extend(process.hidden.iter().map(|path| (path.as_path(), Content::Hidden)));
    for (path, source) in &process.writable {
        // Refuse symlinks: the service may have placed one in the path since the agent checked it.
        let tree = copy_mounts(source, ResolveFlag::RESOLVE_NO_SYMLINKS, libc::MOUNT_ATTR_NODEV);
        contents.push((path, Content::Tree(tree.map_err(failed("open", source))?)));
    }
    contents.sort_by_key(|(path, _)| *path);
    Ok(contents)
}

/// Pivots into the new root. Afterward, no path or symlink leads to the host's files.
fn switch_root(scratch: &Path, process: &ProcessSpec, own: Identity<'_>) -> io::Result<()> {
    mount_new("tmpfs", scratch, "mode=755")?;
    let furnish = |root: &Path| {
        ["dev", "proc", "run", "sys", "tmp", "var"]
            .into_iter()
            .try_for_each(|name| fs::create_dir(root.join(name)))?;
        LINKS.into_iter().try_for_each(|(link, target)| symlink(target, root.join(link)))
    };
    match &process.image {
        Some(image) => chdir(&image_root::mount(image, scratch, own, furnish)?)?,
        None => {
            furnish(scratch)?;
            symlink("/run", scratch.join("var/run"))?;
            chdir(scratch)?;
        }
    }

    pivot_root(".", ".")?;
    umount2(".", MntFlags::MNT_DETACH)?;
    Ok(chdir("/")?)
}

fn place(path: &Path, content: &Content) -> io::Result<()> {
    match content {
        Content::Alias(_) if path.symlink_metadata().is_ok() => Ok(()),
        Content::Tree(tree) | Content::Alias(tree) => attach(tree, path),
        Content::Temporary => mount_new("tmpfs", path, "mode=1777"),
        Content::Hidden if path.is_dir() => mount_new("tmpfs", path, "mode=755"),
        Content::Hidden if path.exists() => {
            File::create("/run/empty")?;
            attach(&read_only(Path::new("/run/empty"))?, path)
        }
        Content::Hidden => Ok(()),
    }
}

/// Mounts a copy of the file at `path` with one added line. Many programs refuse to run as a user
/// without a name.
fn add_line(path: &Path, copy: &Path, line: &str) -> io::Result<()> {
    fs::write(copy, [line.as_bytes(), b"\n", &fs::read(path)?].concat())?;
    attach(&read_only(copy)?, path)
}

fn mount_new(kind: &str, path: &Path, options: &str) -> io::Result<()> {
    fs::create_dir_all(path)?;
    Ok(mount(Some(kind), path, Some(kind), MsFlags::MS_NOSUID | MsFlags::MS_NODEV, Some(options))?)
}

fn read_only(path: &Path) -> io::Result<File> {
    copy_mounts(path, ResolveFlag::empty(), libc::MOUNT_ATTR_RDONLY)
}

/// Copies the mounts at and below `path`, and sets `attributes` on all of them.
pub(super) fn copy_mounts(path: &Path, resolve: ResolveFlag, attributes: u64) -> io::Result<File> {
    let source = openat2(
        AT_FDCWD,
        path,
        OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(resolve),
    )?;
    let whole = (libc::AT_EMPTY_PATH | libc::AT_RECURSIVE) as u32;
    let flags = whole | libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;

    // SAFETY: an open descriptor and a constant string, as open_tree(2) documents.
    let tree = Errno::result(unsafe {
        libc::syscall(libc::SYS_open_tree, source.as_raw_fd(), c"".as_ptr(), flags)
    })?;

    // SAFETY: the kernel just gave us this descriptor, and nobody else has it.
    let tree = unsafe { OwnedFd::from_raw_fd(tree as i32) };
    let change = libc::mount_attr {
        attr_set: attributes | libc::MOUNT_ATTR_NOSUID,
        attr_clr: 0,
        propagation: 0,
        userns_fd: 0,
    };

    // SAFETY: the structure outlives the call and comes with its size, as mount_setattr(2)
    // documents.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            whole,
            &raw const change,
            size_of_val(&change),
        )
    })?;
    Ok(tree.into())
}

/// Mounts a `tree` of [`copy_mounts`] at `path`, which is created where it is missing.
pub(super) fn attach(tree: &File, path: &Path) -> io::Result<()> {
    if tree.metadata()?.is_dir() {
        fs::create_dir_all(path)?;
    } else if !path.exists() {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        File::create(path)?;
    }

    let flags = libc::MOVE_MOUNT_F_EMPTY_PATH | libc::MOVE_MOUNT_T_SYMLINKS;
    // SAFETY: an open descriptor and strings that outlive the call, as move_mount(2) documents.
    let moved = path.with_nix_path(|path| unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_FDCWD,
            path.as_ptr(),
            flags,
        )
    })?;
    Ok(Errno::result(moved).map(drop)?)
}

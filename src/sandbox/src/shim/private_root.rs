//! Builds an instance's view of the file system. It starts from an empty root or an image, and
//! mounts only the system directories and the paths in the spec. Anything that is not listed is
//! therefore absent.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd, FromRawFd},
        unix::fs::{PermissionsExt as _, lchown, symlink},
    },
    path::{Path, PathBuf},
};

use nix::{
    NixPath,
    errno::Errno,
    fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2},
    mount::{MntFlags, MsFlags, mount, umount2},
    sys::stat::{Mode, umask},
    unistd::{chdir, getpid, getppid, pivot_root, ttyname},
};

use super::{
    credentials::Identity,
    first_data, image_root, kernel_files,
    layer::{OVER_IMAGE, OVER_RELEASE},
    root_parts::RootParts,
    secrets::{SECRETS_FOLDER, ShimSecrets},
    spec::{Account, BUILD_FOLDERS, ProcessSpec},
};
use crate::overlay::Overlay;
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
    "/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty",
    // These must be read-only, because root can write to them without any capability.
    "/proc/sys", "/proc/sysrq-trigger",
];
/// Directories in which every user may write. They are part of the writable layer.
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];
/// What an image finds in `/proc/1`, although its command is another process.
const OF_FIRST_PROCESS: [&str; 8] =
    ["cgroup", "cmdline", "comm", "cwd", "environ", "exe", "fd", "limits"];
/// The group of terminals in an image.
const TTY_GID: u32 = 5;
const WHOLE_TREE: u32 = (libc::AT_EMPTY_PATH | libc::AT_RECURSIVE) as u32;
const NONE: Option<&str> = None;

/// The content of one path in the new root.
enum Content {
    /// A detached copy of a host mount tree.
    Tree(File),
    /// Like `Tree`, but skipped if an image already has something at the path.
    Alias(File),
    /// An empty directory in memory, for an instance without a layer.
    Temporary,
    /// All of `/dev` but the devices of the host.
    Dev,
    Hidden,
    /// The directory that is already at the path, with these empty files laid over it.
    Placeholders(Vec<PathBuf>),
}

/// Detached mounts, by their paths in the new root.
type Trees = BTreeMap<PathBuf, File>;

/// The file system of an instance that is about to start.
pub(super) struct NewRoot<'a> {
    /// Any directory. It is not modified.
    pub scratch: &'a Path,
    pub cwd: &'a Path,
    pub process: &'a ProcessSpec,
    pub parts: &'a RootParts,
    pub own: Identity<'a>,
}

impl NewRoot<'_> {
    /// Replaces the root of this process, which must have its own mount namespace.
    pub fn enter(&self, secrets: &ShimSecrets) -> Result<(), FileError> {
        let root = Path::new("/");
        umask(Mode::from_bits_truncate(0o022));
        let private = mount(NONE, root, NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE);
        private.map_err(io::Error::from).map_err(failed("make private", root))?;

        let mut contents = self.contents()?;
        let data = self.data_trees(&self.process.mounts)?;
        if let Some(layer) = &self.parts.layer {
            attach(&layer.mount, self.scratch).map_err(failed("mount a layer on", self.scratch))?;
        }
        let network_files = self.network_files()?;
        self.add_temporary(&mut contents)?;
        self.add_sys(&mut contents)?;
        let release = self.add_release(&mut contents)?;
        self.switch_root().map_err(failed("replace", root))?;

        // These steps run while no host path is mounted.
        self.open_temporary_of_image();
        self.fill_empty_data(&data, release)?;
        let files = self.take_files()?;
        self.write_secrets(secrets).map_err(failed("fill", Path::new(SECRETS_FOLDER)))?;

        // Parents come first, so that a longer path overrides a shorter one.
        contents.sort_by(|(one, _), (other, _)| one.cmp(other));
        let (in_proc, others) =
            contents.into_iter().partition(|(path, _)| path.starts_with("/proc"));
        self.place_all(others)?;
        self.place_all(network_files)?;
        self.name_user()?;
        // Root reads no file from here on, because data may now hide any of them.
        self.mount_data(&data, &files)?;

        // Mount /proc last, because a symlink in the image to /proc/1/root would lead root back to
        // the host's files.
        let proc = Path::new("/proc");
        self.mount_proc(proc).map_err(failed("mount", proc))?;
        self.place_all(in_proc)?;
        if self.process.image.is_some() {
            return Ok(());
        }

        let flags =
            MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        mount(NONE, root, NONE, flags, NONE)
            .map_err(io::Error::from)
            .map_err(failed("make read-only", root))
    }

    /// The devices, and what the instance sees of the host.
    fn contents(&self) -> Result<Vec<(PathBuf, Content)>, FileError> {
        let process = self.process;
        let mut contents = vec![("/dev".into(), Content::Dev)];
        // The terminal of `swell run` is one of the host's, and programs look for its name in /dev.
        if let Ok(terminal) = ttyname(io::stdin()) {
            let tree = read_only(&terminal).map_err(failed("open", &terminal))?;
            contents.push(("/dev/console".into(), Content::Tree(tree)));
        }
        let of_host: &[&str] = if process.image.is_none() { SYSTEM } else { &[] };
        let system = of_host.iter().chain(KERNEL).map(PathBuf::from).filter(|path| path.exists());
        for path in system.chain(process.read_only.iter().cloned()) {
            let tree = read_only(&path).map_err(failed("open", &path))?;
            contents.push((path, Content::Tree(tree)));
        }
        if let (None, Some(network)) = (&process.image, &process.network) {
            let files = network.files.keys().filter_map(|path| path.strip_prefix("/etc").ok());
            let files = files.map(Path::to_owned).collect();
            contents.push(("/etc".into(), Content::Placeholders(files)));
        }

        let masked = if process.image.is_some() { kernel_files::MASKED } else { &[] };
        for path in masked.iter().map(Path::new).filter(|path| path.exists()) {
            let null = || read_only(Path::new("/dev/null")).map_err(failed("hide", path));
            let cover = if path.is_dir() { Content::Hidden } else { Content::Tree(null()?) };
            // A grant of the same path comes later, and so lies on top.
            contents.insert(0, (path.to_owned(), cover));
        }
        contents.extend(process.hidden.iter().map(|path| (path.clone(), Content::Hidden)));
        for (path, tree) in self.data_trees(&process.writable)? {
            contents.push((path, Content::Tree(tree)));
        }
        Ok(contents)
    }

    fn network_files(&self) -> Result<Vec<(PathBuf, Content)>, FileError> {
        let mut files = Vec::new();
        for (path, source) in self.process.network.iter().flat_map(|network| &network.files) {
            let tree = match self.parts.editable.iter().find(|file| file.path == *path) {
                Some(file) => copy_mounts(&self.scratch.join(&file.name), ResolveFlag::empty(), 0),
                None => read_only(source),
            };
            files.push((path.clone(), Content::Tree(tree.map_err(failed("open", source))?)));
        }
        Ok(files)
    }

    /// Adds the temporary directories of an instance without an image.
    fn add_temporary(&self, contents: &mut Vec<(PathBuf, Content)>) -> Result<(), FileError> {
        if self.process.image.is_some() {
            return Ok(());
        }
        for (number, path) in TEMPORARY.into_iter().enumerate() {
            let folder = self.scratch.join(format!("temporary-{number}"));
            let content = match self.parts.layer {
                Some(_) => fs::create_dir(&folder)
                    .and_then(|()| open_to_all(&folder))
                    .and_then(|()| copy_mounts(&folder, ResolveFlag::empty(), 0))
                    .map(Content::Tree)
                    .map_err(failed("create", Path::new(path)))?,
                None => Content::Temporary,
            };
            contents.insert(0, (path.into(), content));
        }
        Ok(())
    }

    /// An image keeps its own temporary directories, with their files. They are created if it lacks
    /// them, because `HOME` may be there. An image that has a file in their place goes without.
    fn open_temporary_of_image(&self) {
        if self.process.image.is_none() {
            return;
        }
        let (uid, gid) = self.owner_of_system();
        for path in TEMPORARY.map(Path::new) {
            if fs::create_dir(path).is_ok() {
                lchown(path, Some(uid), Some(gid)).ok();
            }
            if path.is_dir() {
                open_to_all(path).ok();
            }
        }
    }

    /// Adds a `/sys` of its own for an image, and otherwise the host's.
    fn add_sys(&self, contents: &mut Vec<(PathBuf, Content)>) -> Result<(), FileError> {
        let mut source = PathBuf::from("/sys");
        if self.process.image.is_some() {
            let own = self.scratch.join("sys");
            match kernel_files::mount_sys(&own) {
                Ok(()) => source = own,
                Err(error) => tracing::warn!(%error, "failed to mount /sys, using the host's"),
            }
        }
        let tree = read_only(&source).map_err(failed("open", &source))?;
        contents.insert(0, ("/sys".into(), Content::Tree(tree)));
        Ok(())
    }

    /// The user and the group that own what the shim adds to the root.
    fn owner_of_system(&self) -> (u32, u32) {
        match self.own.image {
            Some(ids) => (ids.host_uid(0), ids.host_gid(0)),
            None if self.process.image.is_some() => (self.own.uid, self.own.gid),
            None => (0, 0),
        }
    }

    fn data_trees(&self, sources: &BTreeMap<PathBuf, PathBuf>) -> Result<Trees, FileError> {
        let mut trees = Trees::new();
        for (path, source) in sources {
            // Refuse symlinks: the service may have placed one since the agent checked the path.
            let tree =
                copy_mounts(source, ResolveFlag::RESOLVE_NO_SYMLINKS, libc::MOUNT_ATTR_NODEV);
            let tree = tree.map_err(failed("open", source))?;
            if let Some(ids) = self.parts.data_ids.get(source) {
                match set_attributes(&tree, libc::MOUNT_ATTR_IDMAP, Some(ids)) {
                    // A file system without idmapped mounts, such as NFS, stores the host's ids.
                    Ok(()) | Err(Errno::EINVAL) => {}
                    Err(errno) => return Err(failed("map the owners of", source)(errno.into())),
                }
            }
            trees.insert(self.cwd.join(path).components().collect(), tree);
        }
        Ok(trees)
    }

    /// Adds the release to `contents`, and returns one more mount of it.
    fn add_release(
        &self,
        contents: &mut Vec<(PathBuf, Content)>,
    ) -> Result<Option<File>, FileError> {
        let Some(release) = &self.process.release else { return Ok(None) };
        let writable = self.overlay_release(release).inspect_err(|error| {
            tracing::warn!(%error, "failed to make the release writable");
        });
        let tree = || {
            let tree = match &writable {
                Ok(overlay) => copy_mounts(overlay, ResolveFlag::empty(), 0),
                Err(_) => read_only(release),
            };
            tree.map_err(failed("open", release))
        };

        contents.push((release.clone(), Content::Tree(tree()?)));
        for alias in BUILD_FOLDERS {
            contents.push((alias.into(), Content::Alias(tree()?)));
        }
        tree().map(Some)
    }

    fn overlay_release(&self, release: &Path) -> io::Result<PathBuf> {
        let upper = self.scratch.join(OVER_RELEASE);
        fs::create_dir(&upper)?;
        self.own.give(&upper)?;
        self.overlay(&[release.to_owned()], &upper, self.parts.release_ids.as_ref())
    }

    /// Mounts `upper`, which is in the layer, over `lower`. Returns the mount point.
    fn overlay(&self, lower: &[PathBuf], upper: &Path, ids: Option<&File>) -> io::Result<PathBuf> {
        let ids = ids.ok_or_else(|| io::Error::other("user namespaces are not available"))?;
        let point = upper.with_extension("merged");
        fs::create_dir(&point)?;
        let overlay = Overlay { lower, upper, scratch: self.scratch, id_base: self.own.uid };
        overlay.mount_mapped(&point, ids).map_err(io::Error::other)?;
        Ok(point)
    }

    /// Pivots into the new root. Afterward, no path or symlink leads to the host's files.
    fn switch_root(&self) -> io::Result<()> {
        if let Some(image) = &self.process.image {
            let upper = self.scratch.join(OVER_IMAGE);
            furnish(&upper)?;
            image_root::prepare(image, &upper, self.own)?;
            chdir(&self.overlay(&image.layers, &upper, self.parts.image_ids.as_ref())?)?;
        } else {
            mount_new("tmpfs", self.scratch, "mode=755")?;
            furnish(self.scratch)?;
            symlink("/run", self.scratch.join("var/run"))?;
            chdir(self.scratch)?;
        }

        pivot_root(".", ".")?;
        umount2(".", MntFlags::MNT_DETACH)?;
        Ok(chdir("/")?)
    }

    fn fill_empty_data(&self, data: &Trees, release: Option<File>) -> Result<(), FileError> {
        if data.is_empty() {
            return Ok(());
        }
        // The release's final mount covers this one.
        if let Some((tree, path)) = release.zip(self.process.release.as_ref()) {
            attach(&tree, path).map_err(failed("mount", path))?;
        }
        for (path, tree) in data {
            self.own
                .create_folders(path)
                .map_err(failed("create a directory for data at", path))?;
            first_data::fill(tree, path, self.own).map_err(failed("fill the data at", path))?;
        }
        Ok(())
    }

    fn write_secrets(&self, secrets: &ShimSecrets) -> io::Result<()> {
        let folder = Path::new(SECRETS_FOLDER);
        if !secrets.gives_any() {
            return Ok(());
        }
        if self.process.image.is_none() {
            return secrets.write(folder, self.own.uid);
        }

        // The image may have a symlink here. Its layer is on disk, where secrets must not be.
        fs::remove_file(folder).ok();
        mount_new("tmpfs", folder, "mode=755")?;
        // An entry point may read a secret after it has switched to another of the image's users.
        secrets.fill(folder, self.own.uid, if self.own.image.is_some() { 0o444 } else { 0o400 })
    }

    /// Mounts copies of the host's lists of users and groups, with the deployment's user added.
    fn name_user(&self) -> Result<(), FileError> {
        if self.process.image.is_some() || matches!(self.process.account, Account::Named(_)) {
            return Ok(());
        }
        for (file, line) in self.own.account_lines() {
            let path = Path::new("/etc").join(file);
            let copy = Path::new("/run").join(file);
            add_line(&path, &copy, &line).map_err(failed("name the user in", &path))?;
        }
        Ok(())
    }

    /// Detaches the image's mounted files, and hides the directory in which the image holds them.
    fn take_files(&self) -> Result<Trees, FileError> {
        let files = Vec::from_iter(self.process.image.iter().flat_map(|image| &image.files));
        let mut trees = Trees::new();
        for (path, source) in &files {
            let tree = copy_mounts(source, ResolveFlag::RESOLVE_NO_SYMLINKS, 0);
            let tree = tree.map_err(failed("open", source))?;
            trees.insert(self.cwd.join(path).components().collect(), tree);
        }
        if let Some((_, source)) = files.first() {
            let top = PathBuf::from_iter(source.components().take(2));
            mount_new("tmpfs", &top, "mode=0").map_err(failed("hide", &top))?;
        }
        Ok(trees)
    }

    /// The mount point may be in the data, where nothing may belong to the target's root.
    fn mount_file(&self, tree: &File, path: &Path) -> io::Result<()> {
        let is_directory = tree.metadata()?.is_dir();
        if path.exists() && path.is_dir() != is_directory {
            let kind = if is_directory { "file" } else { "directory" };
            return Err(io::Error::other(format!("the image has a {kind} there")));
        }
        first_data::create_files_as(self.own.uid, self.own.gid)?;
        let mounted = attach(tree, path);
        first_data::create_files_as(0, 0).and(mounted)
    }

    /// Also creates the directories that an image's configuration names.
    fn mount_data(&self, data: &Trees, files: &Trees) -> Result<(), FileError> {
        // Data may lie within a directory of the commit, and a file of the commit within the data.
        // So parents come first, and files stay writable until all mount points exist.
        for path in BTreeSet::from_iter(data.keys().chain(files.keys())) {
            if let Some(tree) = data.get(path) {
                let mounted = self.own.create_folders(path).and_then(|()| attach(tree, path));
                mounted.map_err(failed("mount data at", path))?;
            }
            if let Some(tree) = files.get(path) {
                self.mount_file(tree, path).map_err(failed("mount `files` at", path))?;
            }
        }
        self.create_declared_folders(data)?;
        for (path, tree) in files {
            let closed =
                change_mounts(tree, libc::AT_EMPTY_PATH as u32, libc::MOUNT_ATTR_RDONLY, None);
            closed.map_err(io::Error::from).map_err(failed("make read-only", path))?;
        }
        Ok(())
    }

    fn create_declared_folders(&self, data: &Trees) -> Result<(), FileError> {
        let Some(image) = &self.process.image else { return Ok(()) };
        // A new directory in the data would keep a database from initializing it.
        for volume in &image.volumes {
            if !data.keys().any(|path| volume.starts_with(path)) {
                // Some images declare a file or a directory of the kernel as a volume.
                self.own.create_folders(volume).ok();
            }
        }
        self.own.create_folders(self.cwd).map_err(failed("create", self.cwd))
    }

    /// The users of an image see each other's processes, if there are no foreign ones.
    fn mount_proc(&self, proc: &Path) -> io::Result<()> {
        let has_process_namespace = getppid().as_raw() == 0;
        if self.own.image.is_none() || !has_process_namespace {
            return mount_new("proc", proc, "hidepid=invisible");
        }
        mount_new("proc", proc, "")?;

        // Hide process 1, which lists the host's mounts. Images expect the command there: they log
        // to /proc/1/fd/1, and their cron jobs read /proc/1/environ.
        let command = getpid().as_raw();
        if command != 1 {
            mount_new("tmpfs", &proc.join("1"), "mode=555")?;
            for name in OF_FIRST_PROCESS {
                symlink(format!("../{command}/{name}"), proc.join("1").join(name))?;
            }
        }
        Ok(())
    }

    fn place_all(&self, contents: Vec<(PathBuf, Content)>) -> Result<(), FileError> {
        contents.iter().try_for_each(|(path, content)| {
            self.place(path, content).map_err(failed("mount", path))
        })
    }

    fn place(&self, path: &Path, content: &Content) -> io::Result<()> {
        match content {
            Content::Alias(_) if path.symlink_metadata().is_ok() => Ok(()),
            Content::Tree(tree) | Content::Alias(tree) => attach(tree, path),
            Content::Temporary => mount_new("tmpfs", path, "mode=1777"),
            Content::Dev => {
                let group = self.own.image.map_or(self.own.gid, |ids| ids.host_gid(TTY_GID));
                kernel_files::mount_dev(path, self.owner_of_system(), group)
            }
            Content::Hidden if path.is_dir() => mount_new("tmpfs", path, "mode=755"),
            Content::Hidden if path.exists() => {
                File::create("/run/empty")?;
                attach(&read_only(Path::new("/run/empty"))?, path)
            }
            Content::Hidden => Ok(()),
            Content::Placeholders(files) => {
                if let Err(error) = lay_over(path, files) {
                    tracing::warn!(%error, "failed to add mount points to /etc, using the host's");
                }
                Ok(())
            }
        }
    }
}

/// Lays empty `files` over `folder`, as mount points. The host's own files do not serve for that:
/// they may be missing or dangling links, and a mount vanishes when the host replaces its file.
fn lay_over(folder: &Path, files: &[PathBuf]) -> io::Result<()> {
    let top = Path::new("/run/placeholders");
    fs::create_dir(top)?;
    for file in files {
        File::create(top.join(file))?;
    }
    mount_new("overlay", folder, &format!("lowerdir={}:{}", top.display(), folder.display()))
}

/// Creates the directories that every root has.
fn furnish(root: &Path) -> io::Result<()> {
    for name in ["dev", "proc", "run", "sys", "var"] {
        fs::create_dir_all(root.join(name))?;
    }
    Ok(())
}

fn open_to_all(folder: &Path) -> io::Result<()> {
    fs::set_permissions(folder, fs::Permissions::from_mode(0o1777))
}

/// Mounts a copy of the file at `path` with one added line.
fn add_line(path: &Path, copy: &Path, line: &str) -> io::Result<()> {
    fs::write(copy, [line.as_bytes(), b"\n", &fs::read(path)?].concat())?;
    attach(&read_only(copy)?, path)
}

pub(super) fn mount_new(kind: &str, path: &Path, options: &str) -> io::Result<()> {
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
    let flags = WHOLE_TREE | libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;

    // SAFETY: an open descriptor and a constant string, as open_tree(2) documents.
    let tree = Errno::result(unsafe {
        libc::syscall(libc::SYS_open_tree, source.as_raw_fd(), c"".as_ptr(), flags)
    })?;

    // SAFETY: the kernel just gave us this descriptor, and nobody else has it.
    let tree = unsafe { File::from_raw_fd(tree as i32) };
    set_attributes(&tree, attributes | libc::MOUNT_ATTR_NOSUID, None)?;
    Ok(tree)
}

fn set_attributes(tree: &File, attributes: u64, ids: Option<&File>) -> nix::Result<()> {
    change_mounts(tree, WHOLE_TREE, attributes, ids)
}

/// Sets `attributes` on the mounts that the `AT_` flags in `reach` select.
fn change_mounts(tree: &File, reach: u32, attributes: u64, ids: Option<&File>) -> nix::Result<()> {
    let change = libc::mount_attr {
        attr_set: attributes,
        attr_clr: 0,
        propagation: 0,
        userns_fd: ids.map_or(0, |ids| ids.as_raw_fd() as u64),
    };

    // SAFETY: the structure outlives the call and comes with its size, as mount_setattr(2)
    // documents.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            reach,
            &raw const change,
            size_of_val(&change),
        )
    })
    .map(drop)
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

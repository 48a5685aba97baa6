//! The jail in which a git command runs when this process is root. The command gets its own user,
//! and a root directory that contains only the paths that it needs, under their usual names. The
//! command can therefore reach a repository inside a data directory that only root may enter.

use std::{
    collections::BTreeSet,
    ffi::{CStr, CString},
    io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    libc,
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
    sys::stat::{Mode, SFlag, mknod, umask},
    unistd::{chdir, chroot, mkdir},
};

use crate::files;

/// The id of git's user and group. Distributions and systemd leave it unassigned, and it exists in
/// containers with 65,536 ids.
pub(crate) const GIT_ID: u32 = 65_530;

const NONE: Option<&CStr> = None;

/// The directory with the files that all jails share.
#[derive(Debug, Clone)]
pub(crate) struct Jail {
    folder: PathBuf,
}

/// The layout of one command's jail, computed before the fork.
pub(crate) struct Layout {
    root: CString,
    /// Directories to create, parents first. These and `files` are relative to `root`.
    folders: BTreeSet<CString>,
    files: Vec<CString>,
    /// Bind mounts, each as the path on the host and its mount point in the jail.
    binds: Vec<(CString, CString)>,
}

impl Jail {
    /// Creates `folder` and the files in it that jails need.
    pub fn create(folder: PathBuf) -> io::Result<Self> {
        std::fs::create_dir_all(folder.join("root"))?;
        let jail = Self { folder };
        files::publish(
            &jail.passwd(),
            format!("swell-git:x:{GIT_ID}:{GIT_ID}::/:/bin/false\n").as_bytes(),
            0o644,
        )?;
        Ok(jail)
    }

    /// The file that becomes the jail's `/etc/passwd`. ssh refuses to run for a user without a
    /// name.
    pub fn passwd(&self) -> PathBuf {
        self.folder.join("passwd")
    }

    /// Lays out a jail with those of the absolute `paths` that exist.
    pub fn layout<'a>(&self, paths: impl Iterator<Item = &'a PathBuf>) -> io::Result<Layout> {
        let text = |path: &Path| CString::new(path.as_os_str().as_bytes());
        let root = text(&self.folder.join("root"))?;
        let mut layout =
            Layout { root, folders: BTreeSet::new(), files: Vec::new(), binds: Vec::new() };
        let paths: BTreeSet<&Path> = paths.map(PathBuf::as_path).collect();
        for &path in
            paths.iter().filter(|path| !path.ancestors().skip(1).any(|above| paths.contains(above)))
        {
            let Ok(metadata) = path.metadata() else { continue };
            let Ok(place) = path.strip_prefix("/") else { continue };
            let folders = place.ancestors().skip(usize::from(!metadata.is_dir()));
            for folder in folders.filter(|folder| folder.file_name().is_some()) {
                layout.folders.insert(text(folder)?);
            }
            if !metadata.is_dir() {
                layout.files.push(text(place)?);
            }
            let source = if path == Path::new("/etc/passwd") { &self.passwd() } else { path };
            layout.binds.push((text(source)?, text(place)?));
        }
        Ok(layout)
    }
}

impl Layout {
    /// Moves this process into the jail. It runs between fork and exec, so it allocates nothing.
    /// The mounts disappear when the last process in the jail exits.
    pub fn enter(&self) -> nix::Result<()> {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(NONE, c"/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE)?;
        mount(Some(c"tmpfs"), &*self.root, Some(c"tmpfs"), MsFlags::empty(), Some(c"mode=755"))?;
        chdir(&*self.root)?;
        umask(Mode::from_bits_truncate(0o022));
        for folder in &self.folders {
            mkdir(&**folder, Mode::from_bits_truncate(0o755))?;
        }
        for file in &self.files {
            mknod(&**file, SFlag::S_IFREG, Mode::empty(), 0)?;
        }
        for (source, place) in &self.binds {
            mount(Some(&**source), &**place, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?;
        }

        // Unlike `pivot_root`, `chroot` also forbids user namespaces, in which git would regain
        // capabilities.
        chroot(c".")?;
        // Use raw system calls, because the C library would also change the ids of the parent's
        // threads.
        for (call, argument) in
            [(libc::SYS_setgroups, 0), (libc::SYS_setgid, GIT_ID), (libc::SYS_setuid, GIT_ID)]
        {
            // SAFETY: all arguments are plain integers, and an empty list of groups is not read.
            Errno::result(unsafe { libc::syscall(call, argument, 0_usize) })?;
        }
        Ok(())
    }
}

//! Fills an empty data directory with the files that its mount will hide, as Docker does for a
//! volume. Applications ship directories such as `storage/cache`, and fail without them.
//!
//! The release controls the source's path. The caller must therefore be in the instance's new root,
//! before any directory of the host is mounted there. Another instance may change the data
//! meanwhile, so no symlink in it is followed, and nothing in it ever belongs to root.

use std::{
    fs::{self, File, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt, fchown},
    path::Path,
};

use caps::CapSet;
use nix::{
    dir::Dir,
    fcntl::{OFlag, OpenHow, ResolveFlag, openat, openat2},
    sys::stat::{Mode, mkdirat},
    unistd::{setfsgid, setfsuid, symlinkat},
};
use walkdir::{DirEntry, WalkDir};

use super::credentials::Identity;

/// Copies the directory at the absolute path `source` into the mount `data`, if that is empty.
pub(super) fn fill(data: &File, source: &Path, own: Identity<'_>) -> io::Result<()> {
    create_files_as(own.uid, own.gid)?;
    let mut top = Dir::from_fd(open_folder(data, Path::new(""))?.into())?;
    if top.iter().all(|entry| entry.is_ok_and(|it| [c".", c".."].contains(&it.file_name()))) {
        copy_tree(source, data, own)?;
    }
    create_files_as(0, 0)
}

/// Sets the owner of new files. The capabilities stay, to read and to give away any user's files.
pub(super) fn create_files_as(uid: u32, gid: u32) -> io::Result<()> {
    let capabilities = caps::read(None, CapSet::Effective).map_err(io::Error::other)?;
    setfsgid(gid.into());
    setfsuid(uid.into());
    caps::set(None, CapSet::Effective, &capabilities).map_err(io::Error::other)
}

fn copy_tree(source: &Path, data: &File, own: Identity<'_>) -> io::Result<()> {
    if own.image.is_some() {
        copy_attributes(&open_folder(data, Path::new(""))?, &source.metadata()?, own)?;
    }
    for entry in WalkDir::new(source).min_depth(1) {
        let entry = entry?;
        let below = entry.path().strip_prefix(source).map_err(io::Error::other)?;
        let folder = open_folder(data, below.parent().unwrap_or(below))?;
        match copy_entry(&entry, &folder, own) {
            // Another instance has started at the same time.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            copied => copied?,
        }
    }
    Ok(())
}

fn copy_entry(entry: &DirEntry, folder: &File, own: Identity<'_>) -> io::Result<()> {
    let name = Path::new(entry.file_name());
    let original = entry.metadata()?;
    if original.is_symlink() {
        return Ok(symlinkat(&fs::read_link(entry.path())?, folder, name)?);
    }
    if original.is_dir() {
        mkdirat(folder, name, Mode::S_IRWXU)?;
        return copy_attributes(&open_folder(folder, name)?, &original, own);
    }

    let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
    let mut copy = File::from(openat(folder, name, flags, Mode::S_IRUSR | Mode::S_IWUSR)?);
    io::copy(&mut File::open(entry.path())?, &mut copy)?;
    copy_attributes(&copy, &original, own)
}

fn open_folder(parent: &File, path: &Path) -> io::Result<File> {
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_BENEATH);
    Ok(openat2(parent, &Path::new(".").join(path), how)?.into())
}

/// Root's files go to the instance's user, who could otherwise not write to its data.
fn copy_attributes(copy: &File, original: &Metadata, own: Identity<'_>) -> io::Result<()> {
    if own.image.is_some_and(|ids| ![0, ids.host_uid(0)].contains(&original.uid())) {
        fchown(copy, Some(original.uid()), Some(original.gid()))?;
    } else {
        fchown(copy, Some(own.uid), Some(own.gid))?;
    }
    copy.set_permissions(Permissions::from_mode(original.mode() & 0o1777))
}

//! Fills an empty data directory with the files that its mount will hide, as Docker does for a
//! volume. Applications ship directories such as `storage/cache`, and fail without them.
//!
//! This runs as root, on paths that the release and other instances control. The caller must
//! therefore be in the instance's new root, before any directory of the host is mounted there.

use std::{
    fs::{self, File, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink},
    path::Path,
};

use nix::unistd::{chdir, fchdir};
use walkdir::WalkDir;

use super::credentials::Identity;

/// Copies the directory at the absolute path `source` into the mount `data`, if that is empty.
pub(super) fn fill(data: &File, source: &Path, own: Identity<'_>) -> io::Result<()> {
    fchdir(data)?;
    if fs::read_dir(".")?.next().is_none() {
        copy_here(source, own)?;
    }
    Ok(chdir("/")?)
}

fn copy_here(source: &Path, own: Identity<'_>) -> io::Result<()> {
    if own.image.is_some() {
        copy_attributes(Path::new("."), &source.metadata()?, own)?;
    }
    for entry in WalkDir::new(source).min_depth(1) {
        let entry = entry?;
        let copy = entry.path().strip_prefix(source).map_err(io::Error::other)?;
        let original = entry.metadata()?;
        match copy_entry(entry.path(), &original, copy) {
            Ok(()) => copy_attributes(copy, &original, own)?,
            // Another instance has started at the same time.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn copy_entry(path: &Path, original: &Metadata, copy: &Path) -> io::Result<()> {
    if original.is_dir() {
        fs::create_dir(copy)
    } else if original.is_symlink() {
        symlink(fs::read_link(path)?, copy)
    } else {
        io::copy(&mut File::open(path)?, &mut File::create_new(copy)?).map(drop)
    }
}

/// Root's files go to the instance's user, who could otherwise not write to its data.
fn copy_attributes(copy: &Path, original: &Metadata, own: Identity<'_>) -> io::Result<()> {
    if own.image.is_some_and(|ids| ![0, ids.host_uid(0)].contains(&original.uid())) {
        lchown(copy, Some(original.uid()), Some(original.gid()))?;
    } else {
        own.give(copy)?;
    }

    if original.is_symlink() {
        return Ok(());
    }
    fs::set_permissions(copy, Permissions::from_mode(original.mode() & 0o1777))
}

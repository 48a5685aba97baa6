//! Removes a directory tree, whatever untrusted code left in it. That includes read-only
//! directories, and trees that are too deep for a path, for the stack or for the limit on open
//! files. Blocking.
//!
//! Nested directories are moved up to the root until none contains another. So only a few are open
//! at a time, however deep the tree is. An interrupted removal can simply be repeated.

use std::{
    ffi::{CStr, CString},
    io,
    os::fd::{AsFd, AsRawFd, OwnedFd},
    path::Path,
};

use nix::{
    NixPath,
    dir::Dir,
    errno::Errno,
    fcntl::{AT_FDCWD, OFlag, openat, renameat},
    sys::stat::{FchmodatFlags, Mode, fchmodat, fstat},
    unistd::{UnlinkatFlags, unlinkat},
};

/// Maximum consecutive passes after which the root is not empty although no directory was moved
/// there. That happens when another process is still writing.
const REFILLED_MAX: u32 = 16;

/// Removes `path` and everything below it. Symlinks are removed, not followed. Does nothing if the
/// path is missing.
///
/// # Errors
/// When a file system call fails, such as in another user's directory, or when another process
/// keeps writing to the tree. The remaining files may then have different names and modes than
/// before.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    let mut moved = 0;
    let mut refilled = 0;
    while remove_entry(AT_FDCWD, path)? == Entry::FullFolder {
        if refilled > REFILLED_MAX {
            return Err(Errno::ENOTEMPTY.into());
        }
        let moved_before = moved;
        let root = open_folder(AT_FDCWD, path)?;
        for name in names_in(&root)? {
            let name = name?;
            if remove_entry(&root, name.as_c_str())? == Entry::FullFolder {
                flatten(&root, &name, &mut moved)?;
            }
        }
        refilled = if moved == moved_before { refilled + 1 } else { 0 };
    }
    Ok(())
}

#[derive(Debug, PartialEq, Eq)]
enum Entry {
    Removed,
    /// A directory that is not empty, and was therefore not removed.
    FullFolder,
}

/// Removes a file, a symlink or an empty directory. A missing entry counts as removed.
fn remove_entry(folder: impl AsFd + Copy, name: &(impl NixPath + ?Sized)) -> nix::Result<Entry> {
    match unlinkat(folder, name, UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => return Ok(Entry::Removed),
        Err(Errno::EISDIR) => {}
        Err(errno) => return Err(errno),
    }
    match unlinkat(folder, name, UnlinkatFlags::RemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok(Entry::Removed),
        Err(Errno::ENOTEMPTY | Errno::EEXIST) => Ok(Entry::FullFolder),
        Err(errno) => Err(errno),
    }
}

/// Removes the directory `name` in `root`, after moving its non-empty subdirectories to `root`.
/// They are renamed to the next free numbers, counting from `moved`.
fn flatten(root: &OwnedFd, name: &CStr, moved: &mut u64) -> nix::Result<()> {
    let folder = open_folder(root, name)?;
    for inner in names_in(&folder)? {
        let inner = inner?;
        if remove_entry(&folder, inner.as_c_str())? == Entry::Removed {
            continue;
        }
        // Make the directory writable, which is required to move it to another parent.
        drop(open_folder(&folder, inner.as_c_str())?);
        loop {
            let free = moved.to_string();
            *moved += 1;
            match renameat(&folder, inner.as_c_str(), root, free.as_str()) {
                Ok(()) | Err(Errno::ENOENT) => break,
                Err(Errno::ENOTEMPTY | Errno::EEXIST | Errno::ENOTDIR) => {}
                Err(errno) => return Err(errno),
            }
        }
    }

    // Anything that was written into the directory in the meantime is found on the next pass over
    // the root.
    remove_entry(root, name).map(drop)
}

/// Opens a directory without following a symlink, and gives its owner full permissions.
fn open_folder(parent: impl AsFd, name: &(impl NixPath + ?Sized)) -> nix::Result<OwnedFd> {
    // O_PATH opens a directory even without read permission.
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let folder = openat(parent, name, flags, Mode::empty())?;
    let mode = Mode::from_bits_truncate(fstat(&folder)?.st_mode);
    if !mode.contains(Mode::S_IRWXU) {
        let itself = format!("/proc/self/fd/{}", folder.as_raw_fd());
        match fchmodat(
            AT_FDCWD,
            itself.as_str(),
            mode | Mode::S_IRWXU,
            FchmodatFlags::FollowSymlink,
        ) {
            // Another user's directory can still be removed if it is empty or world-writable.
            Ok(()) | Err(Errno::EPERM) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(folder)
}

/// Iterates over the entry names in `folder`. The caller may remove entries meanwhile.
fn names_in(folder: &OwnedFd) -> nix::Result<impl Iterator<Item = nix::Result<CString>>> {
    let entries = Dir::openat(
        folder,
        ".",
        OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC,
        Mode::empty(),
    )?;
    let names = entries.into_iter().map(|entry| entry.map(|entry| entry.file_name().to_owned()));
    Ok(names.filter(|name| !matches!(name.as_deref().map(CStr::to_bytes), Ok(b"." | b".."))))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{
        fs::{self, Permissions},
        os::unix::fs::{PermissionsExt, chown, symlink},
    };

    use nix::{
        sys::stat::mkdirat,
        unistd::{Uid, geteuid, setfsuid},
    };

    use super::*;

    /// Runs `work` as an ordinary user, because file permissions do not restrict root.
    fn as_ordinary_user<T>(folder: &Path, work: impl FnOnce() -> T) -> T {
        const SOMEBODY: u32 = 54_321;
        if !geteuid().is_root() {
            return work();
        }
        chown(folder, Some(SOMEBODY), None).unwrap();
        // This affects only the current thread.
        setfsuid(Uid::from_raw(SOMEBODY));
        let result = work();
        setfsuid(geteuid());
        result
    }

    #[test]
    fn read_only_folders_are_removed_by_an_ordinary_user() {
        let place = tempfile::tempdir().unwrap();
        let kept = place.path().join("kept");
        let removed = as_ordinary_user(place.path(), || {
            let tree = place.path().join("tree");
            // These permissions resemble Go's module cache.
            for (folder, mode) in
                [("mod/cache/a@v1/b", 0o555), ("mod/cache/c", 0o000), ("mod/0", 0o311)]
            {
                fs::create_dir_all(tree.join(folder)).unwrap();
                fs::write(tree.join(folder).join("file"), "x").unwrap();
                fs::set_permissions(tree.join(folder), Permissions::from_mode(mode)).unwrap();
            }
            fs::create_dir(&kept).unwrap();
            fs::write(kept.join("file"), "x").unwrap();
            fs::set_permissions(&kept, Permissions::from_mode(0o555)).unwrap();
            symlink(&kept, tree.join("mod/cache/a@v1/link")).unwrap();
            for folder in ["mod/cache/a@v1", "mod/cache", "mod", ""] {
                fs::set_permissions(tree.join(folder), Permissions::from_mode(0o555)).unwrap();
            }
            assert!(fs::remove_dir_all(&tree).is_err(), "modes do not bind this user");
            remove_tree(&tree).map(|()| tree.exists())
        });

        assert!(!removed.unwrap());
        assert_eq!(fs::read_to_string(kept.join("file")).unwrap(), "x");
        assert_eq!(
            fs::metadata(&kept).unwrap().permissions().mode() & 0o777,
            0o555,
            "a link was followed"
        );
    }

    #[test]
    fn tree_deeper_than_a_path_is_long_is_removed() {
        let place = tempfile::tempdir().unwrap();
        let tree = place.path().join("tree");
        fs::create_dir(&tree).unwrap();
        let mut folder = open_folder(AT_FDCWD, &tree).unwrap();
        for _ in 0..2_500 {
            mkdirat(&folder, "0", Mode::S_IRWXU).unwrap();
            folder = open_folder(&folder, "0").unwrap();
        }
        drop(folder);
        remove_tree(&tree).unwrap();
        assert!(!tree.exists());
    }

    #[test]
    fn link_in_place_of_the_tree_is_removed_and_missing_tree_is_no_error() {
        let place = tempfile::tempdir().unwrap();
        let link = place.path().join("link");
        let kept = place.path().join("kept");
        fs::create_dir_all(kept.join("folder")).unwrap();
        symlink(&kept, &link).unwrap();
        remove_tree(&link).unwrap();
        remove_tree(&link).unwrap();
        assert!(link.symlink_metadata().is_err() && kept.join("folder").is_dir());
    }
}

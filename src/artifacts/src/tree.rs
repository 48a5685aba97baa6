//! Rules for the file trees in artifacts, and a way to open their files without following symbolic
//! links. The packer and the unpacker share these rules, so anything that was packed can be
//! unpacked.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    path::{Path, PathBuf},
    sync::Arc,
};

use nix::{
    fcntl::{OFlag, openat},
    sys::stat::Mode,
};

/// Maximum number of entries (files, directories and links) in one artifact.
pub(super) const ENTRIES_MAX: u64 = 1_000_000;
/// Maximum length of a path within an artifact, in bytes. It leaves 1 KiB of Linux's `PATH_MAX`
/// (4096) for the destination directory.
pub(super) const PATH_BYTES_MAX: usize = 3072;
/// Maximum total length of an artifact's paths and symbolic link targets, in bytes. The packer and
/// the unpacker hold them all in memory.
pub(super) const NAMES_BYTES_MAX: u64 = 256 << 20;
/// The longest name of one file, in bytes (`NAME_MAX`).
const NAME_BYTES_MAX: usize = 255;
/// Maximum directory depth. Removing a tree keeps one descriptor open per level, and many systems
/// allow 1024 descriptors.
pub(super) const DEPTH_MAX: usize = 128;

/// Tracks the total length of names against a limit. The limit is [`NAMES_BYTES_MAX`] except in
/// tests.
pub(super) struct NamesBudget {
    bytes_max: u64,
    taken: u64,
}

impl NamesBudget {
    pub(super) fn of(bytes_max: u64) -> Self {
        Self { bytes_max, taken: 0 }
    }

    pub(super) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Counts a name of `bytes` bytes. Returns whether the total is still within the limit.
    pub(super) fn take(&mut self, bytes: usize) -> bool {
        self.taken = self.taken.saturating_add(bytes as u64);
        self.taken <= self.bytes_max
    }
}

/// Converts bytes to a Unix path. A path may contain any byte except NUL, and need not be UTF-8.
pub(super) fn as_path(bytes: &[u8]) -> PathBuf {
    use std::os::unix::ffi::OsStrExt;
    PathBuf::from(std::ffi::OsStr::from_bytes(bytes))
}

/// Checks that `path` is valid for an entry: relative, made of plain names, and within the limits.
/// The error describes the violation.
pub fn check_path(path: &[u8]) -> Result<(), &'static str> {
    if path.is_empty() {
        return Err("it is empty");
    }
    if path.starts_with(b"/") {
        return Err("it is absolute");
    }
    if path.len() > PATH_BYTES_MAX {
        return Err("it is longer than 3072 bytes");
    }

    let mut depth = 0;
    for name in path.split(|byte| *byte == b'/') {
        depth += 1;
        match name {
            b"" | b"." => return Err("it has an empty part or a `.`"),
            b".." => return Err("it has a `..`"),
            name if name.len() > NAME_BYTES_MAX => {
                return Err("a part of it is longer than 255 bytes");
            }
            name if name.contains(&0) => return Err("it contains a NUL byte"),
            _ => {}
        }
    }

    if depth > DEPTH_MAX {
        return Err("it is more than 128 directories deep");
    }
    Ok(())
}

/// The directories into which an absolute link may point, as the links of a virtualenv do. A
/// service can see all of these directories anyway.
const LINKED_FOLDERS: [&str; 7] =
    ["/usr/", "/bin/", "/lib/", "/opt/", "/etc/alternatives/", "/out/", "/workspace/"];

/// Checks that the symbolic link at `path` may point to `target`.
///
/// `..` is allowed only at the start of a target, and no more often than the link's depth. A link's
/// parent is a real directory, so these first steps go exactly where they appear to. The names
/// after them lead into real directories, or through links that follow the same rule. By induction,
/// no chain of links leaves the root, except into [`LINKED_FOLDERS`].
///
/// A `..` after a name is refused. That name may itself be a link to a shallower directory, from
/// which `..` would leave the root.
pub(super) fn check_link(path: &[u8], target: &[u8]) -> Result<(), &'static str> {
    if target.is_empty() {
        return Err("its target is empty");
    }
    let is_absolute = target.starts_with(b"/");
    if is_absolute && !LINKED_FOLDERS.iter().any(|folder| target.starts_with(folder.as_bytes())) {
        return Err(
            "its target is an absolute path outside both $OUT and the system's program directories",
        );
    }
    if target.len() > PATH_BYTES_MAX {
        return Err("its target is longer than 3072 bytes");
    }
    if target.contains(&0) {
        return Err("its target contains a NUL byte");
    }

    let depth = if is_absolute { 0 } else { path.split(|byte| *byte == b'/').count() - 1 };
    let mut ups = 0;
    let mut named = false;
    for part in target.split(|byte| *byte == b'/') {
        match part {
            b".." if named => {
                return Err(
                    "its target has a `..` after a name, which could lead out of the artifact",
                );
            }
            b".." => ups += 1,
            b"" | b"." => {}
            _ => named = true,
        }
    }
    if ups > depth { Err("its target is outside the artifact") } else { Ok(()) }
}

/// An open directory under which paths are resolved one component at a time, without following
/// links. This stays safe even if the tree changes concurrently. `openat2` could do the same in one
/// call, but older kernels and some container engines refuse it.
pub struct Root {
    top: Arc<OwnedFd>,
    /// The most recently used directory. Entries come sorted, so the next entry is nearly always in
    /// the same directory.
    last: Option<(Vec<u8>, Arc<OwnedFd>)>,
}

const FOLDER: OFlag =
    OFlag::O_RDONLY.union(OFlag::O_DIRECTORY).union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);

impl Root {
    /// Opens the directory at `path` as the root. A link in `path` is followed, because the caller
    /// chose that path.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let top = nix::fcntl::open(path, flags, Mode::empty())?;
        Ok(Self { top: Arc::new(top), last: None })
    }

    /// Opens the directory at `path`, or the root if `path` is empty. Fails if any component is a
    /// link.
    pub(super) fn folder(&mut self, path: &[u8]) -> io::Result<Arc<OwnedFd>> {
        if path.is_empty() {
            return Ok(self.top.clone());
        }
        if let Some((last, folder)) = &self.last
            && last == path
        {
            return Ok(folder.clone());
        }

        let mut folder = self.top.clone();
        for name in path.split(|byte| *byte == b'/') {
            folder = Arc::new(openat(folder.as_fd(), name, FOLDER, Mode::empty())?);
        }
        self.last = Some((path.to_vec(), folder.clone()));
        Ok(folder)
    }

    /// Returns the parent directory of `path`, and the last component. `path` must have passed
    /// [`check_path`].
    pub fn parent<'p>(&mut self, path: &'p [u8]) -> io::Result<(Arc<OwnedFd>, &'p [u8])> {
        match path.iter().rposition(|byte| *byte == b'/') {
            Some(slash) => Ok((self.folder(&path[..slash])?, &path[slash + 1..])),
            None => Ok((self.top.clone(), path)),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_relative_paths_pass() {
        for good in [&b"a"[..], b"a/b.c", b"..a/b..", b"\xff\xfe", &[b'x'; 255]] {
            assert_eq!(check_path(good), Ok(()), "{good:?}");
        }
        let deep = vec!["d"; 129].join("/");
        let long = vec!["d".repeat(200); 16].join("/");
        let bad = [
            &b""[..],
            b"/etc",
            b"a/../b",
            b"..",
            b"./a",
            b"a//b",
            b"a/",
            b"a\0b",
            &[b'x'; 256],
            deep.as_bytes(),
            long.as_bytes(),
        ];

        for bad in bad {
            assert!(check_path(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn links_stay_inside() {
        for (path, target) in [
            ("a", "b"),
            ("d/a", "../b"),
            ("d/e/a", "../../b/c"),
            ("a", "./b/"),
            ("a", "/usr/bin/python3"),
            ("d/a", ".."),
        ] {
            assert_eq!(
                check_link(path.as_bytes(), target.as_bytes()),
                Ok(()),
                "{path} -> {target}"
            );
        }

        for (path, target) in [
            ("a", ""),
            ("a", "/etc/passwd"),
            ("a", "/usr/../etc/passwd"),
            ("a", ".."),
            ("d/a", "../../b"),
            ("d/a", "x/../y"),
            ("a", "b\0"),
        ] {
            assert!(check_link(path.as_bytes(), target.as_bytes()).is_err(), "{path} -> {target}");
        }
    }

    #[test]
    fn a_link_on_the_way_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("real/sub")).unwrap();
        std::os::unix::fs::symlink("real", dir.path().join("link")).unwrap();
        let mut root = Root::open(dir.path()).unwrap();
        assert!(root.folder(b"real/sub").is_ok());
        assert!(root.folder(b"link/sub").is_err());
        assert!(root.folder(b"link").is_err());
    }
}

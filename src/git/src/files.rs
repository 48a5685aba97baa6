//! Access to files that this process shares with git. A link in a directory that git writes could
//! point anywhere, so no link is followed. All paths must therefore be canonical.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
};

use nix::{
    fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2},
    sys::stat::Mode,
};

use crate::error::GitError;
use swell_system::removal::remove_tree;

/// Maximum number of bytes read from a file.
const READ_BYTES_MAX: u64 = 16 << 20;

/// Opens a file without following links, and without blocking if it is a pipe.
pub(crate) fn open(path: &Path, flags: OFlag) -> io::Result<File> {
    let mode = Mode::from_bits_truncate(if flags.contains(OFlag::O_CREAT) { 0o644 } else { 0 });
    let how = OpenHow::new().flags(flags | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).mode(mode);
    Ok(openat2(AT_FDCWD, path, how.resolve(ResolveFlag::RESOLVE_NO_SYMLINKS))?.into())
}

/// Returns the text of a file in a repository.
pub async fn read(path: &Path) -> Result<String, GitError> {
    run_blocking("read", path, |path| {
        io::read_to_string(open(path, OFlag::O_RDONLY)?.take(READ_BYTES_MAX))
    })
    .await
}

/// Appends to a file in a repository, creating the file if it is missing.
pub async fn append(path: &Path, text: String) -> Result<(), GitError> {
    run_blocking("write", path, move |path| {
        open(path, OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_APPEND)?.write_all(text.as_bytes())
    })
    .await
}

/// Touches a marker file in a repository. Only the file's modification time matters.
pub(crate) async fn touch(path: &Path) -> Result<(), GitError> {
    run_blocking("write", path, |path| {
        open(path, OFlag::O_WRONLY | OFlag::O_CREAT)?.write_all(b"\n")
    })
    .await
}

/// Removes a file or a directory tree of any depth, if it exists.
pub async fn remove(path: &Path) -> Result<(), GitError> {
    run_blocking("remove", path, remove_tree).await
}

/// Removes the contents of a directory.
pub(crate) async fn empty(folder: &Path) -> Result<(), GitError> {
    run_blocking("empty", folder, |folder| {
        fs::read_dir(folder)?.try_for_each(|entry| remove_tree(&entry?.path()))
    })
    .await
}

/// Writes a file outside any repository for git to read, with exactly `mode`. The file is renamed
/// into place, because a git command may be reading the old one.
pub(crate) fn publish(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let new = path.with_extension(std::process::id().to_string());
    let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(&new)?;
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(bytes)?;
    fs::rename(new, path)
}

/// Runs blocking `work` on a path; `what` completes "failed to …".
pub(crate) async fn run_blocking<T: Send + 'static>(
    what: &'static str,
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, GitError> {
    let owned = path.to_owned();
    let done = tokio::task::spawn_blocking(move || work(&owned)).await;
    done.map_err(io::Error::other).flatten().map_err(GitError::io(what, path))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn link_that_git_left_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let secret = dir.path().join("secret");
        let link = dir.path().join("link");
        append(&secret, "token".to_owned()).await.unwrap();
        std::os::unix::fs::symlink(&secret, &link).unwrap();
        assert!(
            read(&link).await.is_err()
                && touch(&link).await.is_err()
                && append(&link, "x".to_owned()).await.is_err()
        );
        assert_eq!(read(&secret).await.unwrap(), "token");
    }
}

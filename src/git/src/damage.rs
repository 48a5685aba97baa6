//! Detects whether a repository has lost objects. A power failure can lose objects that were not
//! synced.

use std::{
    fs,
    io::{self, Read as _},
    path::Path,
};

use nix::{fcntl::OFlag, libc::EIO};

use crate::{command::Git, error::GitError, files};

/// First byte of a loose object, which is a zlib stream. An object that was lost before it was
/// synced is empty or begins with a zero.
const LOOSE_OBJECT: u8 = 0x78;

/// Whether any reachable object is missing, or any loose object is incomplete. Packs are not read,
/// because git syncs them.
pub async fn is_damaged(git: &Git, git_dir: &Path) -> bool {
    if !unfinished_objects(git_dir).await.is_empty() {
        return true;
    }
    let check = git.command("checking a repository").in_repository(git_dir);
    match check.args(["fsck", "--connectivity-only", "--no-dangling", "--no-progress"]).run().await
    {
        Ok(output) => !output.success,
        // The list of missing objects exceeded the output limit.
        Err(GitError::TooLarge { .. }) => true,
        // The check did not finish, which says nothing about the repository. Real damage will show
        // up again.
        Err(_) => false,
    }
}

/// The ids of loose objects that were not completely written. `git fsck --connectivity-only` does
/// not open blobs, so it misses them.
pub async fn unfinished_objects(git_dir: &Path) -> Vec<String> {
    let objects = git_dir.join("objects");
    tokio::task::spawn_blocking(move || list_unfinished(&objects)).await.unwrap_or_default()
}

fn list_unfinished(objects: &Path) -> Vec<String> {
    let below = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    let is_named = |name: &std::ffi::OsStr, length: usize| {
        let name = name.as_encoded_bytes();
        name.len() >= length && name.iter().all(u8::is_ascii_hexdigit)
    };
    let folders = below(objects)
        .filter(|entry| entry.file_name().len() == 2 && is_named(&entry.file_name(), 2));
    let mut ids = Vec::new();

    for folder in folders {
        let path = folder.path();
        for object in below(&path)
            .filter(|entry| is_named(&entry.file_name(), 38) && is_unfinished(&entry.path()))
        {
            ids.push(format!(
                "{}{}",
                folder.file_name().to_string_lossy(),
                object.file_name().to_string_lossy()
            ));
        }
    }
    ids
}

fn is_unfinished(object: &Path) -> bool {
    match first_byte(object) {
        Ok(first) => first != Some(LOOSE_OBJECT),
        // Any other error is transient: the object was just packed, or too many files are open.
        Err(error) => error.raw_os_error() == Some(EIO),
    }
}

/// Returns the first byte of a file, or `None` if the file is empty.
fn first_byte(path: &Path) -> io::Result<Option<u8>> {
    let mut first = [0];
    Ok((files::open(path, OFlag::O_RDONLY)?.read(&mut first)? == 1).then_some(first[0]))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn repository_is_not_damaged_because_git_does_not_start() {
        let dir = tempfile::tempdir().unwrap();
        let git = Git::with_config_in(dir.path()).await.unwrap();
        // An argument with a NUL byte keeps the command from starting.
        assert!(!is_damaged(&git, Path::new("shop\0.git")).await);
        assert!(is_damaged(&git, dir.path()).await, "there is no repository");
    }
}

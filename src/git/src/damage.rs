//! Tells whether a repository has lost objects, as a power cut may cost it those that were not synced. Knows nothing of where they can be
//! had again.

use std::{
    fs,
    io::{self, Read as _},
    path::Path,
};

use nix::{fcntl::OFlag, libc::EIO};

use crate::{command::Git, error::GitError, files};

/// First byte of a loose object, which is a zlib stream. One that was not synced is empty or has zeros there.
const LOOSE_OBJECT: u8 = 0x78;

/// Whether objects that refs lead to are missing, or loose ones unfinished. Packs are not read: git syncs them.
pub async fn is_damaged(git: &Git, git_dir: &Path) -> bool {
    let objects = git_dir.join("objects");
    let unfinished = tokio::task::spawn_blocking(move || has_unfinished_object(&objects));
    if unfinished.await.is_ok_and(|unfinished| unfinished) {
        return true;
    }
    let check = git.command("checking a repository").in_repository(git_dir);
    match check.args(["fsck", "--connectivity-only", "--no-dangling", "--no-progress"]).run().await {
        Ok(output) => !output.success,
        // So many are missing.
        Err(GitError::TooLarge { .. }) => true,
        // The check came to no end, which says nothing of the repository; what is missing shows again.
        Err(_) => false,
    }
}

fn has_unfinished_object(objects: &Path) -> bool {
    let below = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    let is_named = |name: &std::ffi::OsStr, length: usize| {
        let name = name.as_encoded_bytes();
        name.len() >= length && name.iter().all(u8::is_ascii_hexdigit)
    };
    let folders = below(objects).filter(|entry| entry.file_name().len() == 2 && is_named(&entry.file_name(), 2));
    let mut loose = folders.flat_map(|folder| below(&folder.path())).filter(|entry| is_named(&entry.file_name(), 38));
    loose.any(|object| match first_byte(&object.path()) {
        Ok(first) => first != Some(LOOSE_OBJECT),
        // Any other error is of this moment: it was packed meanwhile, or too many files are open.
        Err(error) => error.raw_os_error() == Some(EIO),
    })
}

/// `None`: the file is empty.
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
        // No command can be given such an argument.
        assert!(!is_damaged(&git, Path::new("shop\0.git")).await);
        assert!(is_damaged(&git, dir.path()).await, "there is no repository");
    }
}

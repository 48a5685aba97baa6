//! Temporary key files for ssh, which reads keys only from files. Each file is kept in memory, and
//! exists only while one command runs.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, fchown},
    path::{Path, PathBuf},
};

use swell_values::digest::Digest;

/// A tmpfs that every user may write to. Passing a descriptor would not work, because ssh closes
/// the descriptors that it inherits.
pub(crate) const FOLDER: &str = "/dev/shm";

/// A file that only git's user can read. Removed when dropped.
pub(crate) struct KeyFile(pub PathBuf);

impl KeyFile {
    /// Writes a key file for the git that keeps its files in `git_folder` and runs as `user`.
    pub fn create(git_folder: &Path, user: Option<u32>, bytes: &[u8]) -> io::Result<Self> {
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let path = Path::new(FOLDER).join(format!("{}{random:x}", prefix(git_folder)));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        let created = Self(path);
        // ssh refuses a key that does not end with a newline.
        file.write_all(&[bytes.trim_ascii(), b"\n".as_slice()].concat())?;
        fchown(&file, user, user)?;
        Ok(created)
    }
}

impl Drop for KeyFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0) {
            tracing::warn!(%error, path = %self.0.display(), "failed to remove a key");
        }
    }
}

/// Removes the keys that a killed process left.
pub(crate) fn remove_leftovers(git_folder: &Path) {
    let prefix = prefix(git_folder);
    for entry in fs::read_dir(FOLDER).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(&prefix) {
            drop(KeyFile(entry.path()));
        }
    }
}

fn prefix(git_folder: &Path) -> String {
    format!("swell-git-{}-", &Digest::of(git_folder.as_os_str().as_encoded_bytes()).hex()[..16])
}

//! Keeps small what pushes leave on this server's disk. Knows nothing of where they were accepted.

use std::path::PathBuf;

/// Removes the file of a bundle when it is dropped, also with a future that is canceled.
pub(super) struct RemoveFile(pub PathBuf);

impl Drop for RemoveFile {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.0)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %self.0.display(), "failed to remove a bundle");
        }
    }
}

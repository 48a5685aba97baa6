//! Writes the output files of commands. An existing file is not overwritten, and a partly written
//! file never appears under its final name.

use std::{
    fs::{self, File},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    failure::{Exit, Failure, Result, file_error},
    human,
};
use swell_client::Download;

/// How long a server may send nothing during the download of a backup.
const STALL_MAX: Duration = Duration::from_secs(600);

/// A file that only its owner can read. It gets its final name once it is complete and synced to
/// disk.
pub struct NewFile<'a> {
    path: &'a Path,
    unfinished: PathBuf,
    file: File,
}

impl<'a> NewFile<'a> {
    /// Starts a new file. Fails if `path` already exists.
    pub fn create(path: &'a Path) -> Result<Self> {
        if path.symlink_metadata().is_ok() {
            return Err(
                Failure::usage(format!("`{}` exists", path.display())).hint("name a new file")
            );
        }
        let unfinished = path.with_added_extension(format!("unfinished-{:08x}", fastrand::u32(..)));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&unfinished);
        Ok(Self {
            path,
            unfinished,
            file: file.map_err(|error| file_error("create", path, &error))?,
        })
    }

    /// Appends some bytes.
    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all(bytes).map_err(|error| file_error("write", self.path, &error))
    }

    /// Appends the body of `response`, and returns its size in bytes. `what` names the content in
    /// error messages.
    pub async fn receive(&mut self, mut response: Download, what: &str) -> Result<u64> {
        let mut size = 0;
        loop {
            let Ok(Ok(chunk)) = tokio::time::timeout(STALL_MAX, response.chunk()).await else {
                let detail = format!(
                    "the download of the {what} was interrupted after {}",
                    human::bytes(size)
                );
                return Err(Failure::new(Exit::Failed, "incomplete", detail)
                    .hint("the server's log says why; try again"));
            };
            let Some(chunk) = chunk else { return Ok(size) };
            self.write(&chunk)?;
            size += chunk.len() as u64;
        }
    }

    /// Syncs the file and renames it to its final name.
    pub fn finish(self) -> Result<()> {
        let renamed = self.file.sync_all().and_then(|()| fs::rename(&self.unfinished, self.path));
        let synced = renamed.and_then(|()| File::open(self.path.with_file_name("."))?.sync_all());
        synced.map_err(|error| file_error("write", self.path, &error))
    }
}

impl Drop for NewFile<'_> {
    fn drop(&mut self) {
        // After `finish`, the temporary file no longer exists, so an error is expected.
        fs::remove_file(&self.unfinished).ok();
    }
}

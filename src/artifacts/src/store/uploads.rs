//! Writes a stream to a file in bounded batches, on blocking threads.

use std::{
    collections::HashSet,
    fs::{File, OpenOptions},
    io::{ErrorKind, Read as _, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;

use swell_system::disk_space;

use bytes::Bytes;
use futures::StreamExt;
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;

use super::{
    ByteStream, Result, StoreError, UploadId,
    layout::{io_error, remove_if_there},
};
use crate::pieces::CONTENT_BYTES_MAX;
use swell_values::{digest::Digest, units::Millis};

/// Bytes gathered before they are written.
const BATCH_BYTES: usize = 1 << 20;

/// Runs blocking work on another thread and waits for it.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(error) => Err(StoreError::Io {
                action: "finish work on",
                path: PathBuf::new(),
                source: std::io::Error::other(error),
            }),
        },
    }
}

/// Uploads that are being sent.
#[derive(Default)]
pub(super) struct Sending(Mutex<HashSet<UploadId>>);

/// One upload that is being sent, until dropped.
pub(super) struct Claim(Arc<Sending>, UploadId);

impl Sending {
    pub(super) fn claim(self: &Arc<Self>, upload: &UploadId) -> Result<Claim> {
        let mut sending = self.0.lock();
        if !sending.insert(upload.clone()) {
            return Err(StoreError::Busy(upload.clone()));
        }
        Ok(Claim(self.clone(), upload.clone()))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

/// A file being written. Ownership moves into each blocking task and back. The sink's resources
/// therefore live as long as that task, even if the caller is canceled.
pub(super) struct Sink {
    file: File,
    path: PathBuf,
    hash: Sha256,
    size: u64,
    remove: bool,
    /// The exclusive claim on the upload, if it is resumable.
    claim: Option<Claim>,
}

impl Sink {
    /// A new file that is hashed while written, and removed unless it is kept.
    pub(super) fn create(path: PathBuf) -> Result<Self> {
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
            .map_err(io_error("create", &path))?;
        Ok(Self { file, path, hash: Sha256::new(), size: 0, remove: true, claim: None })
    }

    /// Reopens an upload to continue after its first `offset` bytes. The file is kept unless
    /// `give_up` is called.
    pub(super) fn resume(path: PathBuf, claim: Claim, offset: u64) -> Result<Self> {
        let opened =
            OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&path);
        let mut file = opened.map_err(io_error("open", &path))?;
        let have = file.metadata().map_err(io_error("stat", &path))?.len();
        if have < offset {
            return Err(StoreError::Offset { upload: claim.1.clone(), have, given: offset });
        }

        file.set_len(offset).map_err(io_error("shorten", &path))?;
        let mut hash = Sha256::new();
        let mut buffer = vec![0; offset.min(BATCH_BYTES as u64) as usize];
        while let read @ 1.. = file.read(&mut buffer).map_err(io_error("read", &path))? {
            hash.update(&buffer[..read]);
        }
        Ok(Self { file, path, hash, size: offset, remove: false, claim: Some(claim) })
    }

    /// Removes the file, since resuming it would lead to `error` again. Blocking.
    pub(super) fn give_up(mut self, error: StoreError) -> StoreError {
        self.remove = remove_if_there(&self.path).is_err();
        error
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    fn write(&mut self, batch: &[Bytes]) -> Result<()> {
        let needed = batch.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
        if self.size + needed > CONTENT_BYTES_MAX {
            return Err(StoreError::TooLarge(CONTENT_BYTES_MAX));
        }
        disk_space::check_space(self.path.parent().unwrap_or(&self.path), needed)?;
        for chunk in batch {
            self.file.write_all(chunk).map_err(io_error("write", &self.path))?;
            self.hash.update(chunk);
            self.size += chunk.len() as u64;
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> Result<()> {
        self.file.sync_all().map_err(io_error("sync", &self.path))
    }

    /// The digest of what was written.
    pub(super) fn digest(&self) -> Digest {
        Digest(self.hash.clone().finalize().into())
    }

    /// Disables the removal on drop, after the file has been renamed.
    pub(super) fn keep(mut self) {
        self.remove = false;
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        if !self.remove {
            return;
        }
        let path = std::mem::take(&mut self.path);
        let claim = self.claim.take();
        let remove = move || {
            let _claim = claim;
            if let Err(error) = remove_if_there(&path) {
                tracing::warn!(%error, "failed to remove an unfinished upload, the next start will");
            }
        };

        // Removing a large file is slow, and a canceled caller drops the sink on an async thread.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

/// Writes all of `content` to `sink`. If the stream breaks, the bytes received so far are still
/// written.
pub(super) async fn drain(mut sink: Sink, mut content: ByteStream, stall: Millis) -> Result<Sink> {
    let mut ended = None;
    while ended.is_none() {
        let mut batch = Vec::new();
        let mut batch_len = 0;
        while batch_len < BATCH_BYTES && ended.is_none() {
            match timeout(stall.as_duration(), content.next()).await {
                Ok(Some(Ok(chunk))) => {
                    batch_len += chunk.len();
                    batch.push(chunk);
                }
                Ok(Some(Err(error))) => {
                    sink.remove |= error.kind() == ErrorKind::FileTooLarge;
                    ended = Some(Err(StoreError::Incoming(error)));
                }
                Ok(None) => ended = Some(Ok(())),
                Err(_) => ended = Some(Err(StoreError::Stalled(stall))),
            }
        }

        sink = run_blocking(move || match sink.write(&batch) {
            Ok(()) => Ok(sink),
            Err(error) => Err(sink.give_up(error)),
        })
        .await?;
    }
    ended.unwrap_or(Ok(())).map(|()| sink)
}

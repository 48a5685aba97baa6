//! The content store on a server's own disk: the async interface of [`super::layout`]. Knows nothing of other servers' copies.

use std::{
    fs::File,
    io::{self, ErrorKind, Read as _, Seek as _, SeekFrom},
    ops::Range,
    path::Path,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture};

use super::{
    ByteStream, ContentStore, EmbeddedOptions, Result, Scrubbed, StoreError, Stored, UploadId, Usage,
    layout::{Hashed, Layout, hash_file, io_error, remove_if_there},
    read_threads::ReadThreads,
    uploads::{Sending, Sink, aside, drain},
};
use swell_model::{digest::Digest, units::Millis};

/// Bytes read at a time from an object: one buffer of it is in memory for each reader.
const READ_BYTES: usize = 256 << 10;

/// The store in one folder, which belongs to one process at a time. Cheap to clone.
#[derive(Clone)]
pub struct Embedded {
    layout: Arc<Layout>,
    reads: Arc<ReadThreads>,
    sending: Arc<Sending>,
    next_put: Arc<AtomicU64>,
    stall: Millis,
}

impl Embedded {
    /// Opens the store in `dir`, which is created if missing, and removes unusable leftovers of an interrupted process.
    pub async fn open(dir: impl AsRef<Path>, options: EmbeddedOptions) -> Result<Self> {
        let dir = dir.as_ref().to_owned();
        let layout = aside(move || Layout::open(&dir, options)).await?;
        let reads = Arc::new(ReadThreads::start().map_err(io_error("start threads for", layout.dir()))?);
        let (layout, sending, next_put) = (Arc::new(layout), Arc::default(), Arc::default());
        let counted = Arc::downgrade(&layout);
        // Its own thread, since a runtime would wait for it when it ends.
        let spawned = thread::Builder::new().name("content-count".to_owned()).spawn(move || count(&counted));
        spawned.map_err(io_error("start a thread for", layout.dir()))?;
        Ok(Self { layout, reads, sending, next_put, stall: options.stall })
    }

    /// Folder of the store.
    pub fn dir(&self) -> &Path {
        self.layout.dir()
    }

    /// Removes idle uploads, and deleted objects that can no longer be restored. Call it periodically. Returns the number of files
    /// removed.
    pub async fn sweep(&self) -> Result<usize> {
        self.on_disk(|layout| layout.sweep()).await
    }

    fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Layout) -> Result<T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T>> {
        let layout = self.layout.clone();
        aside(move || work(&layout)).boxed()
    }
}

/// Counts what the store holds, as long as it is in use.
fn count(layout: &Weak<Layout>) {
    while let Some(layout) = layout.upgrade() {
        match layout.count_next() {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => return tracing::warn!(%error, "failed to count the objects of the content store"),
        }
    }
}

/// An object that is being read.
struct Reading {
    file: File,
    /// Bytes that are still to be read.
    left: u64,
}

impl Reading {
    /// The next bytes. Blocking.
    fn next(mut self) -> io::Result<(Bytes, Self)> {
        let length = usize::try_from(self.left).unwrap_or(READ_BYTES).min(READ_BYTES);
        let mut buffer = vec![0; length];
        self.file.read_exact(&mut buffer)?;
        self.left -= length as u64;
        Ok((buffer.into(), self))
    }
}

impl ContentStore for Embedded {
    fn put(&self, content: ByteStream, expected: Option<Digest>) -> BoxFuture<'_, Result<Stored>> {
        async move {
            let path = self.layout.put_file(self.next_put.fetch_add(1, Ordering::Relaxed));
            let sink = aside(move || Sink::create(path)).await?;
            let mut sink = drain(sink, content, self.stall).await?;
            self.on_disk(move |layout| {
                let size = sink.size();
                sink.sync()?;
                // A created sink is always hashed.
                let found = sink.digest().unwrap_or(Digest([0; 32]));
                if let Some(expected) = expected
                    && expected != found
                {
                    return Err(StoreError::Mismatch { expected, found, size });
                }
                let stored = layout.publish(sink.path(), found, size)?;
                sink.keep();
                Ok(stored)
            })
            .await
        }
        .boxed()
    }

    fn put_unsynced(&self, content: ByteStream) -> BoxFuture<'_, Result<Stored>> {
        async move {
            let path = self.layout.put_file(self.next_put.fetch_add(1, Ordering::Relaxed));
            let sink = aside(move || Sink::create(path)).await?;
            let mut sink = drain(sink, content, self.stall).await?;
            self.on_disk(move |layout| {
                let (size, digest) = (sink.size(), sink.digest().unwrap_or(Digest([0; 32])));
                // What is there may be synced, and somebody may depend on it: it stays.
                if !layout.lease(digest)? {
                    layout.appear(sink.path(), digest, size)?;
                    sink.keep();
                }
                Ok(Stored { digest, size })
            })
            .await
        }
        .boxed()
    }

    fn get_range(&self, digest: Digest, range: Range<u64>) -> BoxFuture<'_, Result<ByteStream>> {
        let layout = Arc::clone(&self.layout);
        let open = move || {
            let path = layout.object(digest);
            let mut file = match File::open(&path) {
                Ok(file) => file,
                Err(error) if error.kind() == ErrorKind::NotFound => return Err(StoreError::NotFound(digest)),
                Err(error) => return Err(io_error("open", &path)(error)),
            };
            let size = file.metadata().map_err(io_error("stat", &path))?.len();
            if range.start > range.end || range.end > size {
                return Err(StoreError::Range { digest, size, start: range.start, end: range.end });
            }
            file.seek(SeekFrom::Start(range.start)).map_err(io_error("seek in", &path))?;
            Ok(Reading { file, left: range.end - range.start })
        };
        async move {
            let reading = self.reads.run(open).await?;
            let reads = Arc::clone(&self.reads);
            let pieces = futures::stream::try_unfold(reading, move |reading| {
                let reads = Arc::clone(&reads);
                async move {
                    if reading.left == 0 {
                        return Ok(None);
                    }
                    reads.run(move || Ok(reading.next())).await.map_err(io::Error::other)?.map(Some)
                }
            });
            Ok(pieces.boxed())
        }
        .boxed()
    }

    fn stat(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Stored>>> {
        let layout = Arc::clone(&self.layout);
        self.reads.run(move || layout.stat(digest)).boxed()
    }

    fn lease(&self, digest: Digest) -> BoxFuture<'_, Result<bool>> {
        self.on_disk(move |layout| layout.lease(digest))
    }

    fn delete(&self, digest: Digest) -> BoxFuture<'_, Result<bool>> {
        self.delete_unused(digest, Millis(0))
    }

    fn delete_unused(&self, digest: Digest, unused_for: Millis) -> BoxFuture<'_, Result<bool>> {
        self.on_disk(move |layout| layout.delete(digest, unused_for))
    }

    fn list(&self, after: Option<Digest>, limit: usize) -> BoxFuture<'_, Result<Vec<Stored>>> {
        self.on_disk(move |layout| layout.list(after, limit))
    }

    fn usage(&self) -> BoxFuture<'_, Result<Usage>> {
        self.on_disk(|layout| layout.usage())
    }

    fn scrub(&self, digest: Digest) -> BoxFuture<'_, Result<Scrubbed>> {
        self.on_disk(move |layout| layout.scrub(digest))
    }

    fn upload_offset(&self, upload: UploadId) -> BoxFuture<'_, Result<u64>> {
        self.on_disk(move |layout| {
            let path = layout.upload(&upload.0);
            match std::fs::metadata(&path) {
                Ok(metadata) => Ok(metadata.len()),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
                Err(error) => Err(io_error("stat", &path)(error)),
            }
        })
    }

    fn upload_append(&self, upload: UploadId, offset: u64, content: ByteStream) -> BoxFuture<'_, Result<u64>> {
        async move {
            let claim = self.sending.claim(&upload)?;
            let path = self.layout.upload(&upload.0);
            let sink = aside(move || {
                let sink = Sink::append(path, claim)?;
                let have = sink.size();
                if have == offset { Ok(sink) } else { Err(StoreError::Offset { upload, have, given: offset }) }
            })
            .await?;
            let sink = drain(sink, content, self.stall).await?;
            aside(move || {
                sink.sync()?;
                Ok(sink.size())
            })
            .await
        }
        .boxed()
    }

    fn upload_finish(&self, upload: UploadId, expected: Digest) -> BoxFuture<'_, Result<Stored>> {
        let claim = self.sending.claim(&upload);
        self.on_disk(move |layout| {
            let _claim = claim?;
            let path = layout.upload(&upload.0);
            let Some(Hashed { digest: found, size, .. }) = hash_file(&path)? else {
                // It may have been finished before, with the answer lost.
                return match layout.lease(expected)?.then(|| layout.stat(expected)).transpose()?.flatten() {
                    Some(stored) => Ok(stored),
                    None => Err(StoreError::UnknownUpload(upload)),
                };
            };
            if found != expected {
                remove_if_there(&path)?;
                return Err(StoreError::Mismatch { expected, found, size });
            }
            std::fs::File::open(&path).and_then(|file| file.sync_all()).map_err(io_error("sync", &path))?;
            layout.publish(&path, found, size)
        })
    }

    fn upload_abort(&self, upload: UploadId) -> BoxFuture<'_, Result<()>> {
        let claim = self.sending.claim(&upload);
        self.on_disk(move |layout| {
            let _claim = claim?;
            remove_if_there(&layout.upload(&upload.0)).map(|_| ())
        })
    }
}

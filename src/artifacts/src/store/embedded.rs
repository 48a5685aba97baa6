//! The content store on a server's own disk: the async interface of [`super::layout`]. Replication
//! to other servers is built on top of it.

use std::{
    fs::File,
    io::{self, ErrorKind, Read as _, Seek as _, SeekFrom},
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture};

use super::{
    ByteStream, ContentStore, EmbeddedOptions, Result, Scrubbed, StoreError, Stored, UploadId,
    Usage, check_range,
    layout::{Layout, io_error},
    read_threads::ReadThreads,
    uploads::{Sending, Sink, drain, run_blocking},
};
use swell_values::{digest::Digest, units::Millis};

/// Bytes read from an object at a time. Each reader holds one buffer of this size.
const READ_BYTES: usize = 256 << 10;

/// The store in one directory, which only one process may use at a time. Cheap to clone.
#[derive(Clone)]
pub struct Embedded {
    layout: Arc<Layout>,
    reads: Arc<ReadThreads>,
    sending: Arc<Sending>,
    next_put: Arc<AtomicU64>,
    pub(super) options: EmbeddedOptions,
}

impl Embedded {
    /// Opens the store in `dir`, which is created if missing, and removes unusable leftovers of an
    /// interrupted process.
    pub async fn open(dir: impl AsRef<Path>, options: EmbeddedOptions) -> Result<Self> {
        let dir = dir.as_ref().to_owned();
        let layout = run_blocking(move || Layout::open(&dir, options)).await?;
        let reads =
            Arc::new(ReadThreads::start().map_err(io_error("start threads for", layout.dir()))?);
        let layout = Arc::new(layout);
        let sending = Arc::default();
        let next_put = Arc::default();
        let counted = Arc::downgrade(&layout);
        // Use a plain thread, because a runtime would wait for a blocking task at shutdown.
        let spawned =
            thread::Builder::new().name("content-count".to_owned()).spawn(move || count(&counted));
        spawned.map_err(io_error("start a thread for", layout.dir()))?;
        Ok(Self { layout, reads, sending, next_put, options })
    }

    /// Directory of the store.
    pub fn dir(&self) -> &Path {
        self.layout.dir()
    }

    /// Removes idle uploads, and deleted objects that can no longer be restored. Call it
    /// periodically. Returns the number of files removed.
    pub async fn purge(&self) -> Result<usize> {
        self.purge_older(self.options.tombstone).await
    }

    /// Like [`Self::purge`], keeping deleted objects only for `kept`.
    pub(super) async fn purge_older(&self, kept: Millis) -> Result<usize> {
        self.on_disk(move |layout| layout.purge(kept)).await
    }

    /// Returns what [`ContentStore::delete_unused`] would return, without deleting anything.
    pub(super) async fn may_delete(&self, digest: Digest, unused_for: Millis) -> Result<bool> {
        self.on_disk(move |layout| layout.may_delete(digest, unused_for)).await
    }

    /// Removes an object permanently, even if it is leased.
    pub(super) async fn discard(&self, digest: Digest) -> Result<()> {
        let aside = self.layout.put_file(self.next_put.fetch_add(1, Ordering::Relaxed));
        self.on_disk(move |layout| layout.discard(digest, &aside)).await
    }

    /// See [`Layout::incarnation`] for its meaning.
    pub(super) fn incarnation(&self) -> u64 {
        self.layout.incarnation()
    }

    /// Returns, for each digest, whether the object is stored.
    pub(super) async fn has_each(&self, digests: Vec<Digest>) -> Result<Vec<bool>> {
        self.on_disk(move |layout| {
            digests.into_iter().map(|digest| Ok(layout.stat(digest)?.is_some())).collect()
        })
        .await
    }

    /// Reads from an unfinished upload of `digest`.
    pub(super) async fn read_upload(
        &self,
        upload: &UploadId,
        digest: Digest,
        range: Range<u64>,
    ) -> Result<ByteStream> {
        self.read(self.layout.upload(&upload.0), digest, range).await
    }

    fn read(
        &self,
        path: PathBuf,
        digest: Digest,
        range: Range<u64>,
    ) -> BoxFuture<'_, Result<ByteStream>> {
        let open = move || {
            let mut file = match File::open(&path) {
                Ok(file) => file,
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    return Err(StoreError::NotFound(digest));
                }
                Err(error) => return Err(io_error("open", &path)(error)),
            };
            let size = file.metadata().map_err(io_error("stat", &path))?.len();
            check_range(Stored { digest, size }, &range)?;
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

    /// Appends `content` to `sink`, and publishes the file as an object.
    async fn finish(
        &self,
        sink: Sink,
        content: ByteStream,
        expected: Option<Digest>,
    ) -> Result<Stored> {
        let sink = drain(sink, content, self.options.stall).await?;
        self.on_disk(move |layout| {
            let found = sink.digest();
            let size = sink.size();
            if let Some(expected) = expected
                && expected != found
            {
                return Err(sink.give_up(StoreError::Mismatch { expected, found, size }));
            }
            if let Err(error) = sink.sync() {
                return Err(sink.give_up(error));
            }
            let stored = layout.publish(sink.path(), found, size)?;
            sink.keep();
            Ok(stored)
        })
        .await
    }

    fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Layout) -> Result<T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T>> {
        let layout = self.layout.clone();
        run_blocking(move || work(&layout)).boxed()
    }
}

/// Counts the store's objects. Stops early if the store is dropped.
fn count(layout: &Weak<Layout>) {
    while let Some(layout) = layout.upgrade() {
        match layout.count_next() {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => {
                return tracing::warn!(%error, "failed to count the objects of the content store");
            }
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
    /// Reads the next bytes. Blocking.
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
            let sink = run_blocking(move || Sink::create(path)).await?;
            self.finish(sink, content, expected).await
        }
        .boxed()
    }

    fn put_unsynced(&self, content: ByteStream) -> BoxFuture<'_, Result<Stored>> {
        async move {
            let path = self.layout.put_file(self.next_put.fetch_add(1, Ordering::Relaxed));
            let sink = run_blocking(move || Sink::create(path)).await?;
            let sink = drain(sink, content, self.options.stall).await?;
            self.on_disk(move |layout| {
                let size = sink.size();
                let digest = sink.digest();
                // Keep an existing object. It may have been synced, and a caller may depend on
                // that.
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
        self.read(self.layout.object(digest), digest, range)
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

    fn put_resumable(
        &self,
        upload: UploadId,
        offset: u64,
        rest: ByteStream,
        expected: Digest,
    ) -> BoxFuture<'_, Result<Stored>> {
        async move {
            let claim = self.sending.claim(&upload)?;
            let path = self.layout.upload(&upload.0);
            let sink = run_blocking(move || Sink::resume(path, claim, offset)).await?;
            self.finish(sink, rest, Some(expected)).await
        }
        .boxed()
    }
}

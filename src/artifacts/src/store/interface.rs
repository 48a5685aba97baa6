//! The trait that all content stores implement, with its types and errors.

use std::{collections::BTreeMap, fmt, io, ops::Range, path::PathBuf, str::FromStr};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryFutureExt as _, future::BoxFuture, stream::BoxStream};
use serde::{Deserialize, Serialize};

use swell_records::cluster::Level;
use swell_system::disk_space::{NoSpace, SpaceError};
use swell_values::{digest::Digest, units::Millis};

/// Maximum number of objects in one listing.
pub(super) const LISTED_MAX: usize = 10_000;

/// A stream of content. Chunks should stay below 1 MiB: a store buffers up to 1 MiB and one chunk.
pub type ByteStream = BoxStream<'static, io::Result<Bytes>>;

/// A stored object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    pub digest: Digest,
    pub size: u64,
}

/// How much a store holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Totals {
    pub bytes: u64,
    pub objects: u64,
}

/// Usage of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The store's totals. `None` until they are counted, which takes a while after a start.
    pub totals: Option<Totals>,
    /// Free space on the store's disk, in bytes.
    pub free_bytes: u64,
    /// Capacity of the store's disk, in bytes.
    pub capacity_bytes: u64,
    /// How full the disk is, relative to the water marks.
    pub level: Level,
    /// Number of objects on this disk that are missing a replica elsewhere. `None` until they are
    /// counted. Also `None` if the last count was zero but the servers have changed since.
    pub missing_replicas: Option<u64>,
}

/// One server's report on its content store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerUsage {
    /// Either `disks` or the address of a bucket. All servers must use the same store.
    pub store: String,
    pub usage: Usage,
}

/// Result of checking an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scrubbed {
    /// The object matches its digest.
    Intact,
    /// There is no such object.
    Missing,
    /// The object does not match its digest, or the disk cannot read it. If it is unreadable,
    /// `found` is the default digest. The object is no longer served, and is quarantined for
    /// inspection.
    Corrupt { found: Digest },
}

/// The name of a resumable upload. The client chooses it, and may for example use the digest in
/// hexadecimal. It has 1 to 100 characters from `a-z 0-9 - _`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct UploadId(pub(super) String);

/// A string that is not a valid upload name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid upload name; use 1 to 100 characters from `a-z 0-9 - _`")]
pub struct UploadIdError(String);

impl FromStr for UploadId {
    type Err = UploadIdError;

    fn from_str(text: &str) -> Result<Self, UploadIdError> {
        let allowed =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_');
        let good = (1..=100).contains(&text.len()) && text.chars().all(allowed);
        if good { Ok(Self(text.to_owned())) } else { Err(UploadIdError(text.to_owned())) }
    }
}

impl fmt::Display for UploadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why an operation of a store failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The store has no such object.
    #[error("this store has no content {0}")]
    NotFound(Digest),
    /// The content received does not match the digest announced; it is discarded.
    #[error(
        "the content sent is {found} ({size} bytes), not {expected} as announced; send it again"
    )]
    Mismatch {
        expected: Digest,
        /// Digest of the received content.
        found: Digest,
        /// Size of the received content, in bytes.
        size: u64,
    },
    /// The object was stored or leased too recently to be deleted.
    #[error("{digest} may be in use for another {left}, so it was not deleted; try again later")]
    Leased {
        digest: Digest,
        /// Time until the lease ends.
        left: Millis,
    },
    /// The requested range is not within the object.
    #[error("the byte range {start} to {end} is outside {digest}, which has {size} bytes")]
    Range {
        digest: Digest,
        size: u64,
        /// Start of the range, inclusive.
        start: u64,
        /// End of the range, exclusive.
        end: u64,
    },
    /// An upload cannot resume at the given offset.
    #[error("upload `{upload}` must resume at byte {have}, not at byte {given}")]
    Offset {
        upload: UploadId,
        /// Bytes of the upload that the store has.
        have: u64,
        /// The offset that the client gave.
        given: u64,
    },
    /// The same upload is being sent by another client.
    #[error("upload `{0}` is being sent over another connection; wait for that to end")]
    Busy(UploadId),
    /// Other servers or the bucket do not answer. The object may or may not exist.
    #[error("failed to {action}: {cause}")]
    Unavailable { action: &'static str, cause: String },
    /// No reachable server has the object, but a voter that does not answer may have it.
    #[error(
        "the content was not found on any reachable server, but an unreachable server may have it: {0}"
    )]
    HolderSilent(String),
    /// The content exceeds the maximum size of an object.
    #[error("the content exceeds the limit of {0} bytes for one object")]
    TooLarge(u64),
    /// The sender sent nothing for too long.
    #[error("no data was received for {0}; try again, and the upload resumes where it stopped")]
    Stalled(Millis),
    /// The sender's stream broke.
    #[error("the transfer of the content was interrupted")]
    Incoming(#[source] io::Error),
    /// The disk has too little room.
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    /// A file operation failed.
    #[error("failed to {action} `{}` of the content store", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

impl From<SpaceError> for StoreError {
    fn from(error: SpaceError) -> Self {
        match error {
            SpaceError::NoSpace(error) => Self::NoSpace(error),
            SpaceError::Unknown { path, source } => {
                Self::Io { action: "read the free space of", path, source }
            }
        }
    }
}

impl StoreError {
    /// Whether repeating the same call later may succeed.
    pub fn retryable(&self) -> bool {
        matches!(
            self,
            Self::Busy(_)
                | Self::Stalled(_)
                | Self::Incoming(_)
                | Self::Leased { .. }
                | Self::Mismatch { .. }
                | Self::Offset { .. }
                | Self::Unavailable { .. }
                | Self::HolderSilent(_)
        )
    }

    pub(super) fn unavailable(action: &'static str, cause: impl fmt::Display) -> Self {
        Self::Unavailable { action, cause: cause.to_string() }
    }
}

pub(super) type Result<T, E = StoreError> = std::result::Result<T, E>;

/// Stores objects under their SHA-256. An object is durable once `put` or `put_resumable` has
/// succeeded. Incomplete objects are never visible.
pub trait ContentStore: Send + Sync + 'static {
    /// Stores a stream, and leases it as [`ContentStore::lease`] does. With `expected`, any other
    /// digest is refused. Idempotent.
    fn put(&self, content: ByteStream, expected: Option<Digest>) -> BoxFuture<'_, Result<Stored>>;

    /// Like [`ContentStore::put`], but without an expected digest and without syncing to disk. A
    /// power failure soon afterward may lose or damage the object. Use this only for content that
    /// nothing depends on, and verify the digest when reading it.
    fn put_unsynced(&self, content: ByteStream) -> BoxFuture<'_, Result<Stored>>;

    /// Reads a range of an object's bytes.
    fn get_range(&self, digest: Digest, range: Range<u64>) -> BoxFuture<'_, Result<ByteStream>>;

    /// Returns the object's digest and size, if it is stored.
    fn stat(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Stored>>>;

    /// Protects the object from deletion for the duration of a lease (an hour). Restores the object
    /// if it was deleted within the last hour. Returns false if it is not stored and must be put
    /// again.
    fn lease(&self, digest: Digest) -> BoxFuture<'_, Result<bool>>;

    /// Deletes the object, unless it is leased. [`ContentStore::lease`] can restore it for an hour
    /// afterward. Returns false if it was not stored.
    fn delete(&self, digest: Digest) -> BoxFuture<'_, Result<bool>>;

    /// Like [`ContentStore::delete`], but also refuses an object that was put or leased within
    /// `unused_for`.
    fn delete_unused(&self, digest: Digest, unused_for: Millis) -> BoxFuture<'_, Result<bool>>;

    /// Lists up to `limit` objects (at most 10,000) by ascending digest, starting after `after`.
    fn list(&self, after: Option<Digest>, limit: usize) -> BoxFuture<'_, Result<Vec<Stored>>>;

    /// Usage of this server's disk.
    fn usage(&self) -> BoxFuture<'_, Result<Usage>>;

    /// Usage of the servers that answer, a few seconds old at most.
    fn usage_by_server(&self) -> BTreeMap<u64, ServerUsage> {
        BTreeMap::new()
    }

    /// How full the cluster's store is as a whole. `None` if too few servers answer.
    fn level(&self) -> Option<Level> {
        None
    }

    /// Asks a server that is about to leave to copy its objects to the other servers. Fails after a
    /// few seconds if copying is still in progress, and the caller should then call again. Succeeds
    /// if the server does not answer, because nothing can be copied from it.
    fn hand_over(&self, _server: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Verifies the object. Quarantines it if it does not match its digest, or if it is unreadable
    /// although the disk otherwise works.
    fn scrub(&self, digest: Digest) -> BoxFuture<'_, Result<Scrubbed>>;

    /// Returns the number of bytes received for an upload, which is the offset at which it resumes.
    /// Returns 0 for a new upload.
    fn upload_offset(&self, upload: UploadId) -> BoxFuture<'_, Result<u64>>;

    /// Like [`ContentStore::put`], for content made of the first `offset` bytes of `upload`
    /// followed by `rest`. If the stream breaks, the received bytes are kept for a day.
    fn put_resumable(
        &self,
        upload: UploadId,
        offset: u64,
        rest: ByteStream,
        expected: Digest,
    ) -> BoxFuture<'_, Result<Stored>>;
}

/// Wraps in-memory bytes as a stream.
pub fn stream_of(bytes: impl Into<Bytes>) -> ByteStream {
    futures::stream::iter([Ok(bytes.into())]).boxed()
}

/// Reads a whole object of at most `bytes_max` bytes, such as a manifest, and verifies its digest.
pub async fn read_small(store: &dyn ContentStore, digest: Digest, bytes_max: u64) -> Result<Bytes> {
    let stored = store.stat(digest).await?.ok_or(StoreError::NotFound(digest))?;
    if stored.size > bytes_max {
        return Err(StoreError::TooLarge(bytes_max));
    }

    let mut stream = store.get_range(digest, 0..stored.size).await?;
    let mut whole = BytesMut::with_capacity(stored.size as usize);
    while let Some(chunk) = stream.next().await {
        whole.extend_from_slice(&chunk.map_err(StoreError::Incoming)?);
    }

    let found = Digest::of(&whole);
    if found != digest {
        // Quarantine the damaged copy, so that the next read finds another one.
        store.scrub(digest).await?;
        return Err(StoreError::Mismatch { expected: digest, found, size: whole.len() as u64 });
    }
    Ok(whole.freeze())
}

/// Whether a stored object is now missing, damaged, or on no reachable server. The caller should
/// then recreate the object if it can. An object that is not lost gets leased; see
/// [`ContentStore::lease`].
pub async fn is_lost(store: &dyn ContentStore, digest: Digest) -> Result<bool> {
    // Scrubbing quarantines a damaged object, so leasing it then returns false.
    match store.scrub(digest).and_then(|_| store.lease(digest)).await {
        Err(StoreError::Unavailable { .. } | StoreError::HolderSilent(_)) => Ok(true),
        leased => Ok(!leased?),
    }
}

/// Merges the pages of several listings into one page.
pub(super) fn first_of(mut objects: Vec<Stored>, limit: usize) -> Vec<Stored> {
    objects.sort_by_key(|stored| stored.digest);
    objects.dedup_by_key(|stored| stored.digest);
    objects.truncate(limit.min(LISTED_MAX));
    objects
}

/// Refuses a range that is not within an object.
pub(super) fn check_range(Stored { digest, size }: Stored, range: &Range<u64>) -> Result<()> {
    if range.start > range.end || range.end > size {
        return Err(StoreError::Range { digest, size, start: range.start, end: range.end });
    }
    Ok(())
}

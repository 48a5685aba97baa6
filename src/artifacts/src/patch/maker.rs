//! Makes the patches that a server's agents ask for, one at a time, and remembers them in memory.
//!
//! A patch is an object of the content store that no record names. So no backup holds it, and the
//! sweep deletes it after a day. Every server makes the same bytes from the same two archives.

use std::{
    collections::HashMap,
    fs::File,
    io::{self, Read, Seek as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, TryFutureExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Semaphore, oneshot, watch},
    time::timeout,
};
use tokio_util::io::ReaderStream;

use super::{Input, PatchError, Result, make};
use crate::{
    blocking_read::ChunkReader,
    manifest::{MANIFEST_BYTES_MAX, Manifest},
    pieces::{Content, ContentHasher},
    store::{ByteStream, ContentStore, read_small, stream_of},
};
use swell_system::{disk_space, error_chain::chain, files::unnamed_file, priority};
use swell_values::{digest::Digest, units::ByteSize};
use swell_wire::distribution::{ArtifactRef, PatchOffer};

/// How long a result is remembered. The sweep leaves a patch alone for twice as long.
const REMEMBERED_FOR: Duration = Duration::from_secs(12 * 3600);
/// How long a failure is remembered that may not happen again.
const FAILURE_REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// Maximum number of remembered results. The one that expires first gives way.
const REMEMBERED_MAX: usize = 1024;

/// Maximum number of patches that wait for their turn or are being made. Further ones are refused.
const QUEUED_MAX: usize = 16;
const MADE_WITHIN: Duration = Duration::from_secs(300);

/// How many requests may wait for a patch, and for how long. They are few, because they take slots
/// that the downloads of a rollback need. Other requests are answered at once.
const WAITERS_MAX: usize = 8;
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);

/// The scratch files may take one part in this many of the disk's free space.
const DISK_SHARE: u64 = 4;

/// The digests of a base and of the new archive's manifest.
type Pair = (Digest, Digest);

struct Entry {
    /// The archive that the patch rebuilds.
    artifact: Digest,
    offer: watch::Receiver<PatchOffer>,
    /// `None` until there is a result.
    expires_at: Option<Instant>,
}

/// The patches of one server.
pub struct Patches {
    store: Arc<dyn ContentStore>,
    scratch: PathBuf,
    entries: Mutex<HashMap<Pair, Entry>>,
    turn: Semaphore,
    waiters: Semaphore,
}

impl Patches {
    /// Makes patches of the archives in `store`, with temporary files in the directory `scratch`.
    pub fn new(store: Arc<dyn ContentStore>, scratch: PathBuf) -> Self {
        Self {
            store,
            scratch,
            entries: Mutex::default(),
            turn: Semaphore::new(1),
            waiters: Semaphore::new(WAITERS_MAX),
        }
    }

    /// Offers the patch from `base` to `new`, and begins to make it if necessary. Returns within
    /// three seconds.
    pub async fn offer(self: &Arc<Self>, base: ArtifactRef, new: ArtifactRef) -> PatchOffer {
        let Some(mut offer) = self.find_or_start(base, new) else { return PatchOffer::Whole };
        if let Ok(_waiting) = self.waiters.try_acquire() {
            let made = offer.wait_for(|offer| *offer != PatchOffer::Making);
            timeout(ANSWERED_WITHIN, made).await.ok();
        }
        *offer.borrow()
    }

    /// The patch with this digest, and the digest of the archive that it rebuilds.
    pub fn find(&self, digest: Digest) -> Option<(ArtifactRef, Digest)> {
        self.entries().values().find_map(|entry| match *entry.offer.borrow() {
            PatchOffer::Ready { patch, .. } if patch.digest == digest => {
                Some((patch, entry.artifact))
            }
            _ => None,
        })
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<Pair, Entry>> {
        self.entries.lock()
    }

    fn find_or_start(
        self: &Arc<Self>,
        base: ArtifactRef,
        new: ArtifactRef,
    ) -> Option<watch::Receiver<PatchOffer>> {
        let pair = (base.digest, new.manifest);
        let now = Instant::now();
        let mut entries = self.entries();
        if let Some(entry) = entries.get(&pair)
            && entry.expires_at.is_none_or(|at| at > now)
        {
            return Some(entry.offer.clone());
        }

        if entries.values().filter(|entry| entry.expires_at.is_none()).count() >= QUEUED_MAX {
            return None;
        }
        if entries.len() >= REMEMBERED_MAX {
            let first = entries.values().filter_map(|entry| entry.expires_at).min();
            entries.retain(|_, entry| entry.expires_at != first);
        }

        let (sender, offer) = watch::channel(PatchOffer::Making);
        entries
            .insert(pair, Entry { artifact: new.digest, offer: offer.clone(), expires_at: None });
        let patches = Arc::clone(self);
        tokio::spawn(async move {
            let (offer, remembered_for) = patches.make_in_turn(base, new).await;
            sender.send_replace(offer);
            if let Some(entry) = patches.entries().get_mut(&pair) {
                entry.expires_at = Some(Instant::now() + remembered_for);
            }
        });
        Some(offer)
    }

    /// Returns the result, and how long it is remembered.
    async fn make_in_turn(&self, base: ArtifactRef, new: ArtifactRef) -> (PatchOffer, Duration) {
        let _turn = self.turn.acquire().await;
        let artifact = new.digest;
        let began = Instant::now();
        tracing::info!(%artifact, base = %base.digest, "making a patch");
        let made = timeout(MADE_WITHIN, self.make_and_store(base, new)).await;
        let took_ms = began.elapsed().as_millis() as u64;

        match made.unwrap_or_else(|elapsed| Err(other(elapsed))) {
            Ok(patch) => {
                tracing::info!(%artifact, patch = %patch.digest, size = %patch.size, took_ms, "made a patch");
                (PatchOffer::Ready { base, patch }, REMEMBERED_FOR)
            }
            Err(reason @ (PatchError::Foreign | PatchError::NoGain(_))) => {
                tracing::info!(%artifact, %reason, took_ms, "targets fetch the whole artifact");
                (PatchOffer::Whole, REMEMBERED_FOR)
            }
            Err(error) => {
                tracing::warn!(%artifact, error = chain(&error), "failed to make a patch, so targets fetch the whole artifact");
                (PatchOffer::Whole, FAILURE_REMEMBERED_FOR)
            }
        }
    }

    async fn make_and_store(&self, base: ArtifactRef, new: ArtifactRef) -> Result<ArtifactRef> {
        let stored = read_small(&*self.store, new.manifest, MANIFEST_BYTES_MAX as u64).await;
        let stored = stored.map_err(other)?;
        let of_artifact = Manifest::from_bytes(&stored).map_err(other)?;
        let (file, content) = self.make_on_thread(base, new, stored.to_vec()).await?;

        let Content { digest, size, piece_length, pieces } = content;
        let manifest = Manifest {
            digest,
            size,
            piece_length,
            pieces,
            unpacked_digest: digest,
            unpacked_size: size,
            ..of_artifact
        };
        let bytes = ReaderStream::with_capacity(tokio::fs::File::from_std(file), 256 << 10);
        self.store.put_unsynced(bytes.boxed()).await.map_err(other)?;
        let manifest = self.store.put_unsynced(stream_of(manifest.to_bytes())).await;
        let manifest = manifest.map_err(other)?.digest;
        Ok(ArtifactRef { digest, manifest, size: ByteSize(size), unpacked_size: ByteSize(size) })
    }

    /// A thread of the runtime would keep its low priority, so each patch gets a new thread. It
    /// ends soon after this future is dropped, because its readers end.
    async fn make_on_thread(
        &self,
        base: ArtifactRef,
        new: ArtifactRef,
        manifest: Vec<u8>,
    ) -> Result<(File, Content)> {
        let (base_reader, feed_base) = ChunkReader::of(self.stream(base));
        let (new_reader, feed_new) = ChunkReader::of(self.stream(new));
        let base = Input { artifact: base, reader: base_reader };
        let new = Input { artifact: new, reader: new_reader };
        let scratch = self.scratch.clone();
        let (sender, made) = oneshot::channel();
        std::thread::Builder::new().name("patch".to_owned()).spawn(move || {
            priority::lower();
            swell_system::crash::delay("patch::delay_ms");
            drop(sender.send(make_file(base, new, &manifest, &scratch)));
        })?;

        feed_base.await;
        feed_new.await;
        made.await.map_err(other)?
    }

    /// The bytes of `artifact`. The store is not asked before the stream is read.
    fn stream(&self, artifact: ArtifactRef) -> ByteStream {
        let store = Arc::clone(&self.store);
        let opened = async move { store.get_range(artifact.digest, 0..artifact.size.0).await };
        opened.map_err(io::Error::other).try_flatten_stream().boxed()
    }
}

/// Makes a patch in a file without a name, and returns that file at its start. Blocking.
fn make_file(
    base: Input<impl Read>,
    new: Input<impl Read>,
    manifest: &[u8],
    scratch: &Path,
) -> Result<(File, Content)> {
    let needed = base.artifact.unpacked_size.0 + new.artifact.patch_bytes_max();
    disk_space::check_space(scratch, needed.saturating_mul(DISK_SHARE)).map_err(other)?;
    let mut file = unnamed_file(scratch)?;
    make(base, new, manifest, scratch, io::BufWriter::new(&file))?;

    let mut hasher = ContentHasher::new(file.stream_position()?);
    let mut chunk = vec![0; 256 << 10];
    file.rewind()?;
    loop {
        match file.read(&mut chunk)? {
            0 => break,
            read => hasher.update(&chunk[..read]).map_err(other)?,
        }
    }
    file.rewind()?;
    Ok((file, hasher.finish()))
}

fn other(error: impl std::error::Error + Send + Sync + 'static) -> PatchError {
    PatchError::Io(io::Error::other(error))
}

//! The store of a regional cache. It pulls each piece from the servers when the first target asks
//! for it. It also asks the servers whether a target may have an artifact.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{
    archive::{Archive, Folder, blocking},
    error::FetchError,
    remote::Reader,
    state::State,
};
use swell_artifacts::manifest::Manifest;
use swell_values::{digest::Digest, units::ByteSize};
use swell_wire::distribution::{ArtifactRef, evicted};

/// How long a permission from a server is cached. A revoked agent can get pieces for at most this
/// long after its session has ended.
const PERMITTED_FOR: Duration = Duration::from_secs(2);

/// Maximum concurrent permission requests to the servers.
const ASKING_MAX: usize = 32;

/// Minimum idle time assumed for an artifact that has not been requested since this agent started.
const UNUSED_FOR: Duration = Duration::from_secs(86_400);

/// Maximum number of artifacts in the store. Each keeps a file open.
const ARTIFACTS_MAX: usize = 1024;

/// An artifact of the store, ready to be read.
pub(crate) struct Cached {
    pub archive: Arc<Archive>,
    /// One lock for each piece, held while that piece is pulled.
    pulling: Vec<tokio::sync::Mutex<()>>,
}

struct Entry {
    size: u64,
    /// The time of the last use, and the open artifact. `None` if it has not been used since the
    /// agent started.
    used: Option<(Instant, Arc<Cached>)>,
    written_at: SystemTime,
}

pub(crate) struct Cache {
    state: Arc<State>,
    folder: Folder,
    capacity: ByteSize,
    entries: Mutex<BTreeMap<Digest, Entry>>,
    /// Held while an artifact is added.
    adding: Mutex<()>,
    permitted: Mutex<HashMap<(Reader, Digest), Instant>>,
    asking: Semaphore,
}

impl Cache {
    /// Opens the store, and adopts the artifacts that are already on disk. Blocking.
    pub fn open(state: Arc<State>, capacity: ByteSize) -> Self {
        let folder =
            Folder { path: state.options.data_dir.join("cache"), reserve: state.options.reserve };
        let entry = |digest| {
            let found = fs::metadata(folder.file_of(digest)).ok()?;
            Some((
                digest,
                Entry { size: found.len(), used: None, written_at: found.modified().ok()? },
            ))
        };

        let entries = Mutex::new(folder.list().into_iter().filter_map(entry).collect());
        let (adding, permitted) = Default::default();
        Self {
            state,
            folder,
            capacity,
            entries,
            adding,
            permitted,
            asking: Semaphore::new(ASKING_MAX),
        }
    }

    /// Whether the servers let `reader` have the artifact.
    pub async fn permits(&self, reader: &Reader, digest: Digest) -> Result<bool, FetchError> {
        let asked = (reader.clone(), digest);
        if self.permitted.lock().get(&asked).is_some_and(|at| at.elapsed() < PERMITTED_FOR) {
            return Ok(true);
        }

        let _turn = self.asking.acquire().await;
        let upstream = &self.state.upstream;
        let servers = upstream.servers(Some(reader)).collect();
        let is_permitted =
            upstream.ask(servers, |server| async move { server.permits(digest).await }).await?;
        if is_permitted {
            let mut permitted = self.permitted.lock();
            // Drop expired entries only when the map would grow, which keeps the amortized cost per
            // entry constant.
            if permitted.len() == permitted.capacity() {
                permitted.retain(|_, at| at.elapsed() < PERMITTED_FOR);
            }
            permitted.insert(asked, Instant::now());
        }
        Ok(is_permitted)
    }

    /// The artifact `digest`, with its manifest. None if the store has no space for it.
    pub async fn get(
        self: &Arc<Self>,
        reader: &Reader,
        digest: Digest,
    ) -> Result<Option<Arc<Cached>>, FetchError> {
        if let Some(cached) = self.use_entry(digest) {
            return Ok(Some(cached));
        }
        let upstream = &self.state.upstream;
        let cache = Arc::clone(self);
        let servers = upstream.servers(Some(reader)).collect();
        let manifest = upstream
            .ask(servers, |server| async move { server.manifest(digest, false).await })
            .await?;
        blocking(move || cache.add(digest, manifest)).await
    }

    /// Reads a piece, pulling it first if it is missing or damaged. The servers send it only once,
    /// however many targets ask.
    pub async fn piece(
        &self,
        cached: &Cached,
        reader: &Reader,
        piece: u32,
        is_early: bool,
    ) -> Result<Option<Bytes>, FetchError> {
        let Some(pulling) = cached.pulling.get(piece as usize) else { return Ok(None) };
        let archive = &cached.archive;
        let upstream = &self.state.upstream;
        for _ in 0..2 {
            let pulling = pulling.lock().await;
            if !archive.pieces.borrow().contains(piece) {
                let servers = upstream.servers(Some(reader)).collect();
                upstream
                    .ask(servers, |server| async move {
                        server.copy_piece(archive, piece, is_early).await
                    })
                    .await?;
            }
            drop(pulling);
            if let Some(bytes) = archive.blocking(move |archive| Ok(archive.read(piece))).await? {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    fn use_entry(&self, digest: Digest) -> Option<Arc<Cached>> {
        let mut entries = self.entries.lock();
        let (used_at, cached) = entries.get_mut(&digest)?.used.as_mut()?;
        *used_at = Instant::now();
        Some(Arc::clone(cached))
    }

    /// Makes space for an artifact and opens it. None if there is no space. Blocking.
    fn add(&self, digest: Digest, manifest: Bytes) -> Result<Option<Arc<Cached>>, FetchError> {
        let _adding = self.adding.lock();
        if let Some(cached) = self.use_entry(digest) {
            return Ok(Some(cached));
        }

        let Manifest { size, unpacked_size, .. } = Manifest::from_bytes(&manifest)?;
        let artifact = ArtifactRef {
            digest,
            manifest: Digest::of(&manifest),
            size: ByteSize(size),
            unpacked_size: ByteSize(unpacked_size),
        };
        let is_new = !self.entries.lock().contains_key(&digest);
        while is_new && !self.has_space(size) {
            if size > self.capacity.0 || !self.remove_oldest() {
                tracing::warn!(artifact = %digest, size = %artifact.size, "the cache is too small, so targets ask the servers");
                return Ok(None);
            }
        }

        let archive =
            Arc::new(Archive::open(&self.folder, artifact, self.folder.allocate(artifact, 0)?));
        self.entries
            .lock()
            .insert(digest, Entry { size, used: None, written_at: SystemTime::now() });
        archive.set_manifest(manifest)?;

        let pulling = (0..archive.pieces.borrow().total()).map(|_| Default::default()).collect();
        let cached = Arc::new(Cached { archive, pulling });
        self.entries
            .lock()
            .entry(digest)
            .and_modify(|entry| entry.used = Some((Instant::now(), Arc::clone(&cached))));
        Ok(Some(cached))
    }

    fn has_space(&self, size: u64) -> bool {
        let entries = self.entries.lock();
        let fits = entries.len() < ARTIFACTS_MAX
            && entries.values().map(|entry| entry.size).sum::<u64>() + size <= self.capacity.0;
        drop(entries);
        fits && self.folder.check_space(size).is_ok()
    }

    /// Evicts the least recently used artifact. Returns false if all are in use.
    fn remove_oldest(&self) -> bool {
        let mut entries = self.entries.lock();
        let idle_time = |entry: &Entry| match &entry.used {
            Some((at, _)) => at.elapsed(),
            None => UNUSED_FOR + entry.written_at.elapsed().unwrap_or_default(),
        };
        let Some(digest) =
            evicted(entries.iter().map(|(digest, entry)| (*digest, idle_time(entry))))
        else {
            return false;
        };
        entries.remove(&digest);
        drop(entries);
        self.folder.remove(digest);
        true
    }
}

//! Answers the requests of neighbors. In a regional cache, it also answers the targets of the
//! region.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{sleep, timeout},
};

use super::{
    archive::Archive,
    cache::Cache,
    error::{FetchError, SourceError},
    limits::{PIECE_WITHIN, Pacer, Place, Quota},
    remote::Reader,
    request::{Area, PeerRequest, Refusal, Wanted},
    state::State,
};
use crate::selector::{ANNOUNCE_EVERY_MS, CACHE_UPLOADS_MAX, UPLOAD_WAIT_MS, UPLOADS_MAX};
use swell_artifacts::lanes::Lanes;
use swell_system::error_chain::chain;
use swell_values::digest::Digest;

/// Uploads are paced in chunks of this size. A shorter chunk is charged the same, so tiny requests
/// cannot be used to flood.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// Maximum running or waiting uploads for one neighbor's key. It is below [`UPLOADS_MAX`], so that
/// a slow neighbor cannot take all slots.
const NEIGHBOR_UPLOADS_MAX: usize = UPLOADS_MAX - 1;

/// Maximum running or waiting uploads for one reader of a cache. It is higher because readers fetch
/// several artifacts at once.
const READER_UPLOADS_MAX: usize = 8;

/// The body of a successful answer.
pub(crate) struct Answer {
    /// In bytes. A stream has none.
    pub length: Option<usize>,
    pub chunks: mpsc::Receiver<Bytes>,
}

/// The slots for one kind of upload.
struct Uploads {
    slots: Arc<Semaphore>,
    each_key: Quota<Digest>,
}

impl Uploads {
    fn new(at_once: usize, each_key: usize) -> Self {
        Self { slots: Arc::new(Semaphore::new(at_once)), each_key: Quota::new(each_key) }
    }

    async fn begin(&self, key: Digest) -> Result<(Place<Digest>, OwnedSemaphorePermit), Refusal> {
        let place = self.each_key.take(key).ok_or(Refusal::Busy)?;
        let slot =
            timeout(Duration::from_millis(UPLOAD_WAIT_MS), Arc::clone(&self.slots).acquire_owned())
                .await;
        Ok((place, slot.ok().and_then(Result::ok).ok_or(Refusal::Busy)?))
    }
}

pub(crate) struct Answers {
    state: Arc<State>,
    cache: Option<Arc<Cache>>,
    to_neighbors: Uploads,
    to_readers: Uploads,
    lanes: Lanes,
    pacer: Pacer,
}

impl Answers {
    pub fn new(state: Arc<State>, cache: Option<Cache>) -> Self {
        Self {
            pacer: Pacer::new(state.options.upload_rate),
            state,
            cache: cache.map(Arc::new),
            to_neighbors: Uploads::new(UPLOADS_MAX, NEIGHBOR_UPLOADS_MAX),
            to_readers: Uploads::new(CACHE_UPLOADS_MAX, READER_UPLOADS_MAX),
            lanes: Lanes::default(),
        }
    }

    pub async fn answer(self: Arc<Self>, request: PeerRequest) -> Result<Answer, Refusal> {
        let PeerRequest { key, area, artifact, wanted } = request;
        match area {
            Area::Swarm => self.for_neighbor(key, artifact, wanted).await,
            Area::Cache { reader, is_early } => {
                self.for_reader(Reader { name: reader, key }, artifact, wanted, is_early).await
            }
        }
    }

    async fn for_neighbor(
        self: &Arc<Self>,
        key: Digest,
        digest: Digest,
        wanted: Wanted,
    ) -> Result<Answer, Refusal> {
        let download = self.state.downloads.lock().get(&digest).cloned();
        let planned = download.as_ref().map_or(digest, |download| download.wanted);
        if !self.state.present_plan().permits(key, planned) {
            return Err(Refusal::Forbidden);
        }
        let download = download.ok_or(Refusal::Missing)?;
        let archive = download.archive.borrow().clone().ok_or(Refusal::Missing)?;
        let piece = match wanted {
            Wanted::Announcements => return Ok(self.announcements(key, planned, &archive)),
            Wanted::Piece(piece) if !archive.pieces.borrow().contains(piece) => {
                return Err(Refusal::Missing);
            }
            Wanted::Piece(piece) => Some(piece),
            Wanted::Manifest => None,
        };

        let places = self.to_neighbors.begin(key).await?;
        let bytes = match piece {
            Some(piece) => {
                archive.blocking(move |archive| Ok(archive.read(piece))).await.ok().flatten()
            }
            None => archive.manifest(),
        };
        Ok(self.upload(bytes.ok_or(Refusal::Missing)?, places))
    }

    async fn for_reader(
        self: &Arc<Self>,
        reader: Reader,
        digest: Digest,
        wanted: Wanted,
        is_early: bool,
    ) -> Result<Answer, Refusal> {
        let cache = self.cache.clone().ok_or(Refusal::Forbidden)?;

        // Also refuse if the servers cannot be asked. An unknown machine must not keep a connection
        // open on which it makes the cache query the servers.
        if !cache.permits(&reader, digest).await.unwrap_or(false) {
            return Err(Refusal::Forbidden);
        }

        let places = (
            self.lanes.enter(is_early).ok_or(Refusal::Busy)?,
            self.to_readers.begin(reader.key).await?,
        );
        // Use a separate task, so that a piece is not pulled twice if the first reader to ask for
        // it disconnects.
        let read = tokio::spawn(async move {
            let cached = cache.get(&reader, digest).await?.ok_or(Refusal::Failed)?;
            let bytes = match wanted {
                Wanted::Manifest => cached.archive.manifest(),
                Wanted::Piece(piece) => cache.piece(&cached, &reader, piece, is_early).await?,
                Wanted::Announcements => None,
            };
            Ok::<_, Refusal>((bytes.ok_or(Refusal::Missing)?, places))
        });
        let (bytes, places) = read.await.map_err(|_| Refusal::Failed)??;
        Ok(self.upload(bytes, places))
    }

    /// Sends `bytes` at the permitted rate. `places` are released when the upload ends, or after
    /// [`PIECE_WITHIN`] at the latest.
    fn upload(self: &Arc<Self>, bytes: Bytes, places: impl Send + 'static) -> Answer {
        let answers = Arc::clone(self);
        let length = bytes.len();
        let mut answer = streamed(|body| async move {
            let sent = async {
                for chunk in bytes.chunks(CHUNK_BYTES) {
                    let place = body.reserve().await.ok()?;
                    answers.pacer.pay(CHUNK_BYTES).await;
                    // Copy the chunk, so that a stuck connection does not keep the whole piece in
                    // memory.
                    place.send(Bytes::copy_from_slice(chunk));
                }
                Some(())
            };
            timeout(PIECE_WITHIN, sent).await.ok();
            drop(places);
        });
        answer.length = Some(length);
        answer
    }

    /// Sends the bitmap of `archive` whenever it changes, until the archive is gone or the neighbor
    /// loses its permission for the artifact `planned`.
    fn announcements(&self, key: Digest, planned: Digest, archive: &Archive) -> Answer {
        let mut pieces = archive.pieces.subscribe();
        let mut plans = self.state.plan.subscribe();
        streamed(|body| async move {
            let announce = async {
                loop {
                    sleep(Duration::from_millis(ANNOUNCE_EVERY_MS)).await;
                    let bitmap = pieces.borrow_and_update().to_bytes();
                    if body.send(bitmap.into()).await.is_err() || pieces.changed().await.is_err() {
                        return;
                    }
                }
            };
            tokio::select! {
                () = announce => {}
                () = body.closed() => {}
                _ = plans.wait_for(|plan| plan.as_ref().is_none_or(|plan| !plan.permits(key, planned))) => {}
            }
        })
    }
}

impl From<FetchError> for Refusal {
    fn from(error: FetchError) -> Self {
        match error.of_source() {
            Some(SourceError::Busy) => return Self::Busy,
            // Any unknown machine can cause these errors, so they must not fill the log.
            Some(_) => tracing::debug!(error = chain(&error), "no server answered the cache"),
            None => tracing::warn!(error = chain(&error), "the cache failed to serve a target"),
        }
        Self::Failed
    }
}

/// A response whose body is written by a separate task.
fn streamed<F: Future<Output = ()> + Send + 'static>(
    write: impl FnOnce(mpsc::Sender<Bytes>) -> F,
) -> Answer {
    let (sender, chunks) = mpsc::channel(1);
    tokio::spawn(write(sender));
    Answer { length: None, chunks }
}

//! The requests with which a server uses the other servers' disks, and their handlers. The
//! placement of replicas is decided elsewhere.

use std::{ops::Range, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    ByteStream, ContentStore as _, Embedded, Result, Scrubbed, StoreError, Stored, UploadId,
    turns::Turns,
};
use swell_peers::{Channel, Method, Peers, no_bytes};
use swell_system::error_chain::chain;
use swell_values::{digest::Digest, units::Millis};

/// A request whose answer is `A`, or the text of the other server's error.
pub(super) type Request<Q, A> = Method<Q, Result<A, String>>;

const LISTING_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) const STAT: Request<Digest, Option<Stored>> =
    Method::new("content/stat", Channel::Calls);
pub(super) const LEASE: Request<Digest, bool> = Method::new("content/lease", Channel::Calls);
pub(super) const DELETE: Request<Deletion, Deleted> = Method::new("content/delete", Channel::Calls);
pub(super) const UPLOAD_OFFSET: Request<String, u64> =
    Method::new("content/upload-offset", Channel::Calls).timeout(Duration::from_secs(2));
pub(super) const HAS_EACH: Request<Vec<Digest>, Vec<bool>> =
    Method::new("content/has-each", Channel::Bulk).timeout(LISTING_TIMEOUT);
pub(super) const LIST: Request<(Option<Digest>, usize), Vec<Stored>> =
    Method::new("content/list", Channel::Bulk).timeout(LISTING_TIMEOUT).bytes_max(2 << 20);
pub(super) const SCRUB: Request<Digest, Scrubbed> =
    Method::new("content/scrub", Channel::Bulk).timeout(Duration::from_secs(600));
/// Asks the other server to fetch a copy from the caller. The caller applies a shorter timeout that
/// depends on the object's size.
const COPY: Request<Stored, ()> =
    Method::new("content/copy", Channel::Bulk).timeout(Duration::from_secs(24 * 3600));
const READ: Request<Part, ()> = Method::new("content/read", Channel::Bulk);

/// A request to delete a copy.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Deletion {
    pub digest: Digest,
    pub unused_for: Millis,
    /// Whether this is a dry run, which only reports the outcome.
    pub is_trial: bool,
}

/// The outcome of a deletion. The outcome for the cluster is the maximum of the servers' outcomes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Deleted {
    Missing,
    Done,
    Leased { left: Millis },
}

/// A byte range of an object, or of an unfinished upload of that object.
#[derive(Serialize, Deserialize)]
pub(super) struct Part {
    pub digest: Digest,
    pub upload: Option<String>,
    pub range: Range<u64>,
}

/// Sends a request. The error names the server.
pub(super) async fn ask<Q: Serialize, A: DeserializeOwned>(
    peers: &Peers,
    server: u64,
    method: &Request<Q, A>,
    request: &Q,
) -> Result<A, String> {
    let answer = peers.call(server, method, request).await.map_err(|error| error.to_string())?;
    answer.map_err(|error| format!("server {server}: {error}"))
}

/// Reads from the disk of `server`.
pub(super) async fn read_from(peers: &Peers, server: u64, part: Part) -> Result<ByteStream> {
    match peers.stream(server, &READ, &part, no_bytes()).await {
        Ok((Ok(()), bytes)) => Ok(bytes),
        Ok((Err(error), _)) => {
            Err(StoreError::unavailable("read content", format!("server {server}: {error}")))
        }
        Err(error) => Err(StoreError::unavailable("read content", error)),
    }
}

/// Copies an object from this server to `server`. Returns once `server` has verified, stored and
/// leased it.
pub(super) async fn copy_to(peers: &Peers, server: u64, stored: Stored) -> Result<(), String> {
    let within = Duration::from_secs(30 + (stored.size >> 20));
    let copied = tokio::time::timeout(within, ask(peers, server, &COPY, &stored)).await;
    copied.unwrap_or_else(|_| Err(format!("server {server} copies less than 1 MiB a second")))
}

/// Carries out a deletion on this server's disk.
pub(super) async fn delete_here(
    disk: Embedded,
    Deletion { digest, unused_for, is_trial }: Deletion,
) -> Result<Deleted> {
    let deleted = if is_trial {
        disk.may_delete(digest, unused_for).await
    } else {
        disk.delete_unused(digest, unused_for).await
    };
    match deleted {
        Ok(true) => Ok(Deleted::Done),
        Ok(false) => Ok(Deleted::Missing),
        Err(StoreError::Leased { left, .. }) => Ok(Deleted::Leased { left }),
        Err(error) => Err(error),
    }
}

/// Lets other servers read from this disk, which also lets them resume uploads that began here.
pub(super) fn answer_reads(peers: &Peers, disk: &Embedded) {
    answer(peers, disk, &UPLOAD_OFFSET, |disk, _, name| async move {
        disk.upload_offset(upload_id(&name)?).await
    });
    let disk = disk.clone();
    peers.answer_stream(&READ, move |_, part, _| {
        let read = read_here(disk.clone(), part);
        async move {
            read.await
                .map_or_else(|error| (Err(chain(&error)), no_bytes()), |bytes| (Ok(()), bytes))
        }
    });
}

/// Lets other servers keep copies on this disk.
pub(super) fn answer_copies(peers: &Peers, disk: &Embedded) {
    answer(peers, disk, &STAT, |disk, _, digest| async move { disk.stat(digest).await });
    answer(peers, disk, &LEASE, |disk, _, digest| async move { disk.lease(digest).await });
    answer(peers, disk, &SCRUB, |disk, _, digest| async move { disk.scrub(digest).await });
    answer(peers, disk, &HAS_EACH, |disk, _, digests| async move { disk.has_each(digests).await });
    answer(
        peers,
        disk,
        &LIST,
        |disk, _, (after, limit)| async move { disk.list(after, limit).await },
    );

    answer(peers, disk, &DELETE, |disk, _, deletion| delete_here(disk, deletion));
    let sources = peers.clone();
    let turns = Arc::new(Turns::default());
    answer(peers, disk, &COPY, move |disk, source, Stored { digest, size }| {
        let sources = sources.clone();
        let turns = Arc::clone(&turns);
        async move {
            // Several holders may offer the same object. Taking turns ensures that it is
            // transferred only once.
            let _turn = turns.take(digest).await;
            let is_intact = matches!(disk.scrub(digest).await, Ok(Scrubbed::Intact));
            if is_intact && disk.lease(digest).await? {
                return Ok(());
            }
            let bytes =
                read_from(&sources, source, Part { digest, upload: None, range: 0..size }).await?;
            let copied = disk.put(bytes, Some(digest)).await;
            if matches!(copied, Err(StoreError::Mismatch { .. })) {
                ask(&sources, source, &SCRUB, &digest)
                    .await
                    .map_err(|error| StoreError::unavailable("check a damaged copy", error))?;
            }
            copied.map(drop)
        }
    });
}

fn answer<Q, A, F>(
    peers: &Peers,
    disk: &Embedded,
    method: &Request<Q, A>,
    work: impl Fn(Embedded, u64, Q) -> F + Send + Sync + 'static,
) where
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + 'static,
    F: Future<Output = Result<A>> + Send + 'static,
{
    let disk = disk.clone();
    peers.answer(method, move |server, request| {
        let work = work(disk.clone(), server, request);
        async move { work.await.map_err(|error| chain(&error)) }
    });
}

async fn read_here(disk: Embedded, Part { digest, upload, range }: Part) -> Result<ByteStream> {
    match upload {
        Some(name) => disk.read_upload(&upload_id(&name)?, digest, range).await,
        None => disk.get_range(digest, range).await,
    }
}

fn upload_id(name: &str) -> Result<UploadId> {
    name.parse::<UploadId>().map_err(|error| StoreError::unavailable("find an upload", error))
}

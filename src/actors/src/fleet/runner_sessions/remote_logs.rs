//! Relays live logs between servers. The server that has the runner's session streams the log over
//! the peer port, only as fast as the client reads.

use std::{future::ready, io, sync::Arc};

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::sync::Semaphore;
use tokio_util::{
    codec::{FramedRead, LengthDelimitedCodec},
    io::StreamReader,
};

use swell_peers::{Channel, Method, Peers, no_bytes};
use swell_wire::build::{assignment::AttemptKey, messages::LogChunk};

/// Requests the log of an attempt from a byte offset. Chunks follow the response, each prefixed by
/// its length in four bytes.
const FOLLOW: Method<(AttemptKey, u64), ()> = Method::new("logs/build", Channel::Bulk);

/// Maximum number of logs that are read from other servers at once. This is a quarter of the
/// streams that they share with snapshots and content.
const READERS_MAX: usize = 128;

type Log = BoxStream<'static, LogChunk>;

/// Reads logs from other servers.
pub(super) struct RemoteLogs {
    peers: Peers,
    readers: Arc<Semaphore>,
}

impl RemoteLogs {
    /// Creates the reader, and also starts serving the logs from `local` to other servers.
    pub fn new(
        peers: Peers,
        local: impl Fn(AttemptKey, u64) -> Option<Log> + Send + Sync + 'static,
    ) -> Self {
        peers.answer_stream(&FOLLOW, move |_, (attempt, start), _| {
            let frames = stream::iter(local(attempt, start))
                .flatten()
                .map(|chunk| frame(&chunk).map(Into::into));
            ready(((), frames.boxed()))
        });
        Self { peers, readers: Arc::new(Semaphore::new(READERS_MAX)) }
    }

    /// Streams a log from `server`. As with a runner's session, the stream ends at the first
    /// failure, and the client requests the rest. Returns `None` if there are already
    /// [`READERS_MAX`] readers.
    pub fn follow(&self, server: u64, attempt: AttemptKey, start: u64) -> Option<Log> {
        let peers = self.peers.clone();
        let place = Arc::clone(&self.readers).try_acquire_owned().ok()?;
        let opening = async move {
            let opened = peers.stream(server, &FOLLOW, &(attempt, start), no_bytes()).await;
            let opened = opened.inspect_err(
                |error| tracing::warn!(%error, "failed to read a log from another server"),
            );
            FramedRead::new(
                StreamReader::new(opened.map_or_else(|_| no_bytes(), |((), bytes)| bytes)),
                LengthDelimitedCodec::new(),
            )
        };

        let chunks = opening
            .flatten_stream()
            .map(|frame| rmp_serde::from_slice::<LogChunk>(&frame.ok()?).ok());
        Some(chunks.scan(place, |_, chunk| ready(chunk)).boxed())
    }
}

fn frame(chunk: &LogChunk) -> io::Result<Vec<u8>> {
    let encoded = rmp_serde::to_vec_named(chunk).map_err(io::Error::other)?;
    Ok([&(encoded.len() as u32).to_be_bytes()[..], &encoded[..]].concat())
}

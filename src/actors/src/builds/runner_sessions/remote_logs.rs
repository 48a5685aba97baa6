//! Live logs between servers: a stream on the peer port from the server that has the runner's
//! session, read only as fast as the client reads. Knows nothing of runners.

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

use swell_model::build::{assignment::AttemptKey, messages::LogChunk};
use swell_peers::{Channel, Method, Peers, no_bytes};

/// Asks for the log of an attempt from a byte on. Chunks follow the answer, each after four bytes
/// of its length.
const FOLLOW: Method<(AttemptKey, u64), ()> = Method::new("logs/build", Channel::Bulk);

/// Most logs that are read from other servers at once: a quarter of the streams that they share
/// with snapshots and content.
const READERS_MAX: usize = 128;

type Log = BoxStream<'static, LogChunk>;

/// Reads logs from other servers.
pub(super) struct RemoteLogs {
    peers: Peers,
    readers: Arc<Semaphore>,
}

impl RemoteLogs {
    /// Also serves other servers the logs that `local` has.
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

    /// Streams a log from `server`. It ends at the first failure, as with the runner's session: the
    /// client asks for the rest. None beyond [`READERS_MAX`].
    pub fn follow(&self, server: u64, attempt: AttemptKey, start: u64) -> Option<Log> {
        let (peers, place) =
            (self.peers.clone(), Arc::clone(&self.readers).try_acquire_owned().ok()?);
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

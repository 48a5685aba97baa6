//! The live logs that a server reads through one session. Each request gets one batch of lines.

use std::collections::HashMap;

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use tokio_stream::StreamMap;

use swell_wire::{
    build::{
        assignment::AttemptKey,
        messages::{LOG_BATCH_BYTES, LOG_READERS_MAX, LogChunk},
    },
    interfaces::LogSource,
};

/// The lines of a log in batches. After the log's end, the batches are empty.
type Batches = BoxStream<'static, Vec<LogChunk>>;

/// Open logs by the number of their reader.
#[derive(Default)]
pub(super) struct LogReaders {
    /// The logs whose next batch the server has requested. Only these are read.
    requested: StreamMap<u64, Batches>,
    idle: HashMap<u64, Batches>,
}

impl LogReaders {
    /// Notes that the server has requested a batch. Returns false if the server has too many open
    /// readers.
    pub fn request(
        &mut self,
        logs: &dyn LogSource,
        reader: u64,
        (build, attempt): AttemptKey,
        start: u64,
    ) -> bool {
        let open = || {
            batches(logs.follow(build, attempt, start).unwrap_or_else(|| stream::empty().boxed()))
        };
        self.requested.insert(reader, self.idle.remove(&reader).unwrap_or_else(open));
        self.requested.len() + self.idle.len() <= LOG_READERS_MAX
    }

    pub fn close(&mut self, reader: u64) {
        self.requested.remove(&reader);
        self.idle.remove(&reader);
    }

    /// Waits for a batch that was requested. None where there is no request. Cancel safe.
    pub async fn next(&mut self) -> Option<(u64, Vec<LogChunk>)> {
        let (reader, chunks) = self.requested.next().await?;
        self.idle.insert(reader, self.requested.remove(&reader)?);
        Some((reader, chunks))
    }
}

fn batches(lines: BoxStream<'static, LogChunk>) -> Batches {
    let batches = stream::unfold(lines.fuse(), |mut lines| async move {
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut next = lines.next().await;
        while let Some(line) = next {
            bytes += line.bytes();
            batch.push(line);
            next =
                if bytes < LOG_BATCH_BYTES { lines.next().now_or_never().flatten() } else { None };
        }
        Some((batch, lines))
    });
    batches.boxed()
}

//! Passes an async byte stream to code that reads on a blocking thread.

use std::io::{self, Read};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::{
    sync::mpsc,
    task::{JoinError, spawn_blocking},
};

use crate::store::ByteStream;

/// Runs `read` over `content` on a blocking thread. If this future is dropped, the reader sees the
/// end of the stream.
pub async fn read_blocking<T: Send + 'static>(
    content: ByteStream,
    read: impl FnOnce(ChunkReader) -> T + Send + 'static,
) -> Result<T, JoinError> {
    let (reader, feed) = ChunkReader::of(content);
    let reading = spawn_blocking(move || read(reader));
    feed.await;
    reading.await
}

/// A reader of an async stream, for a blocking thread.
pub struct ChunkReader {
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    left: Bytes,
}

impl ChunkReader {
    /// A reader of `content`, and the future that feeds it.
    pub fn of(content: ByteStream) -> (Self, impl Future<Output = ()>) {
        let (sender, chunks) = mpsc::channel(4);
        let feed = async move {
            // Sending fails only when the reader is gone. The result of its user gives the reason.
            if content.map(Ok).try_for_each(|chunk| sender.send(chunk)).await.is_err() {
                tracing::debug!("a stream was not read to its end");
            }
        };
        (Self { chunks, left: Bytes::new() }, feed)
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.left.is_empty() {
            match self.chunks.blocking_recv() {
                Some(chunk) => self.left = chunk?,
                None => return Ok(0),
            }
        }
        let count = buffer.len().min(self.left.len());
        buffer[..count].copy_from_slice(&self.left.split_to(count));
        Ok(count)
    }
}

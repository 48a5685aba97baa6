//! Reads parts of segments from the content store, within a budget of bytes and time. Decoding runs
//! on blocking threads.

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::StreamExt as _;
use serde::de::DeserializeOwned;

use super::{
    Result, SegmentError,
    container::{self, BlockPlace, END_BYTES},
};
use crate::store::{ContentStore, StoreError};
use swell_records::archive::SegmentSummary;
use swell_values::{digest::Digest, units::Millis};

/// Limits on how much of the archive one request may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum compressed bytes to read. The default is 64 MiB.
    pub bytes: u64,
    /// Maximum time from the start of the request to its last read. The default is 5 s.
    pub time: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { bytes: 64 << 20, time: Duration::from_secs(5) }
    }
}

impl Limits {
    /// Generous limits for background work whose input is already bounded, such as merging
    /// segments.
    pub fn of_background_work() -> Self {
        Self { bytes: u64::MAX, time: Duration::from_secs(600) }
    }
}

/// Reads segments for one request.
pub struct SegmentReader {
    content: Arc<dyn ContentStore>,
    limits: Limits,
    began: Instant,
    read_bytes: u64,
}

impl SegmentReader {
    /// Creates a reader with the full budget of `limits`.
    pub fn new(content: Arc<dyn ContentStore>, limits: Limits) -> Self {
        Self { content, limits, began: Instant::now(), read_bytes: 0 }
    }

    /// Bytes read so far.
    #[cfg(test)]
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    fn check(&self) -> Result<()> {
        let took = self.began.elapsed();
        if self.read_bytes <= self.limits.bytes && took <= self.limits.time {
            return Ok(());
        }
        Err(SegmentError::OverLimit {
            bytes: self.read_bytes,
            took: Millis(took.as_millis() as u64),
        })
    }

    async fn range(&mut self, digest: Digest, range: Range<u64>) -> Result<Vec<u8>> {
        self.read_bytes += range.end - range.start;
        self.check()?;
        let left = self.limits.time.saturating_sub(self.began.elapsed());
        let content = &self.content;
        let read = async {
            let mut stream = content.get_range(digest, range.clone()).await?;
            let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
            while let Some(chunk) = stream.next().await {
                bytes.extend_from_slice(&chunk.map_err(StoreError::Incoming)?);
            }
            Ok(bytes)
        };

        match tokio::time::timeout(left, read).await {
            Ok(read) => read,
            Err(_) => Err(SegmentError::OverLimit {
                bytes: self.read_bytes,
                took: Millis(self.limits.time.as_millis() as u64),
            }),
        }
    }

    /// Fetches the index of `segment`, and passes it to `read` on a blocking thread.
    pub(super) async fn index<T, U>(
        &mut self,
        segment: &SegmentSummary,
        read: impl FnOnce(T) -> Result<U> + Send + 'static,
    ) -> Result<U>
    where
        T: DeserializeOwned,
        U: Send + 'static,
    {
        let digest = segment.digest;
        let size = segment.bytes;
        let head = self.range(digest, 0..container::head_bytes().min(size)).await?;
        container::check_head(digest, &head)?;

        let start = size.saturating_sub(END_BYTES);
        let mut end = self.range(digest, start..size).await?;
        let place = container::find_index(digest, size, &end)?;
        if place.start < start {
            let mut missing = self.range(digest, place.start..start).await?;
            missing.append(&mut end);
            end = missing;
        } else {
            end.drain(..(place.start - start) as usize);
        }

        blocking(move || {
            let compressed = &end[..(place.end - place.start) as usize];
            read(container::read_index(digest, &place, compressed)?)
        })
        .await
    }

    /// Fetches a block of `segment`, and passes it to `read` on a blocking thread.
    pub(super) async fn block<T: Send + 'static>(
        &mut self,
        segment: &SegmentSummary,
        place: BlockPlace,
        read: impl FnOnce(Vec<u8>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let digest = segment.digest;
        let end = place.offset.saturating_add(place.bytes.into());
        if end > segment.bytes {
            return Err(SegmentError::Damaged {
                segment: digest,
                cause: "a part lies beyond its end".to_owned(),
            });
        }
        let compressed = self.range(digest, place.offset..end).await?;
        blocking(move || read(container::read_block(digest, &place, &compressed)?)).await
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or(Err(SegmentError::Ending))
}

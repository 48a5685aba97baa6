//! Holds a client to a least rate: waiting for it spends its credit of time, and each byte earns a
//! little back. Time in which the server works does not count. Knows nothing of what is sent.

use std::time::Duration;

use tokio::time::Instant;

/// The least rate, in bytes a second.
const BYTES_PER_SECOND_MIN: f64 = 8192.0;

/// The time that a client may still keep the server waiting.
pub(super) struct Credit {
    left: Duration,
    max: Duration,
}

impl Credit {
    /// Begins with `max`, which is also the longest pause: a fast beginning buys no more.
    pub fn new(max: Duration) -> Self {
        Self { left: max, max }
    }

    /// Waits for the client; `None` when it is too slow.
    pub async fn wait<T>(&mut self, client: impl Future<Output = T>) -> Option<T> {
        let begun = Instant::now();
        let done = tokio::time::timeout(self.left, client).await.ok()?;
        self.left = self.left.checked_sub(begun.elapsed())?;
        Some(done)
    }

    /// Counts bytes that the client sent or took.
    pub fn earn(&mut self, bytes: usize) {
        self.left =
            self.max.min(self.left + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MIN));
    }
}

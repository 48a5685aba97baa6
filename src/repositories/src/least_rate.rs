//! Enforces a minimum transfer rate on a client. The client has a credit of time. Waiting for the
//! client spends the credit, and each transferred byte earns a little back. Time in which the
//! server is working does not count.

use std::time::Duration;

use tokio::time::Instant;

/// The minimum rate, in bytes per second.
const BYTES_PER_SECOND_MIN: f64 = 8192.0;

/// The time that a client may still keep the server waiting.
pub(super) struct Credit {
    left: Duration,
    max: Duration,
}

impl Credit {
    /// Starts with a credit of `max`. The credit never grows beyond that, so a fast start does not
    /// buy a longer pause.
    pub fn new(max: Duration) -> Self {
        Self { left: max, max }
    }

    /// Waits for the client. Returns `None` if its credit runs out.
    pub async fn wait<T>(&mut self, client: impl Future<Output = T>) -> Option<T> {
        let begun = Instant::now();
        let done = tokio::time::timeout(self.left, client).await.ok()?;
        self.left = self.left.checked_sub(begun.elapsed())?;
        Some(done)
    }

    /// Credits the client for bytes that it sent or received.
    pub fn earn(&mut self, bytes: usize) {
        self.left =
            self.max.min(self.left + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MIN));
    }
}

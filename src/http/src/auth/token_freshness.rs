//! Brings this server's state up to date before a token is refused, because the token may simply be
//! newer than that state. Unauthenticated clients can trigger this, so the number of waiting
//! requests is bounded.

use std::time::Duration;

use hyper::StatusCode;
use swell_raft::Node;
use tokio::{sync::Semaphore, time::timeout};

use crate::problem::Problem;

const WAITING_MAX: usize = 1024;
/// Timeout for catching up. It is longer than an election takes.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The requests that wait for newer state.
pub struct TokenFreshness {
    waiting: Semaphore,
}

impl Default for TokenFreshness {
    fn default() -> Self {
        Self { waiting: Semaphore::new(WAITING_MAX) }
    }
}

impl TokenFreshness {
    /// Waits until `node` has applied every write that was acknowledged before this call. The error
    /// is retryable.
    pub async fn wait(&self, node: &Node) -> Result<(), Problem> {
        let caught_up = async {
            let _place = self.waiting.try_acquire().ok()?;
            node.linearizable_view().await.ok().map(drop)
        };
        timeout(WAIT_MAX, caught_up).await.ok().flatten().ok_or_else(|| {
            let detail = "this server cannot verify the token or certificate, because it cannot reach a leader";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no_leader", detail, "retry in a moment, or use another server")
                .retryable()
        })
    }
}

//! Dedicated threads for openraft's tasks and the proposer. No number of requests, sessions or
//! reads of state can then delay a heartbeat or a vote.

use std::io;

use tokio::runtime::{Builder, Runtime};

/// Number of worker threads. One is best, because an entry passes through several of openraft's
/// tasks, and waking another thread for each takes longer than their work.
///
/// Slow work during which other servers would have to wait (applying, reading the log, snapshots)
/// runs on the blocking threads of this runtime.
const THREADS: usize = 1;

/// A runtime that may be dropped anywhere, even in async code. Tasks that still run on it then end
/// in the background.
pub(super) struct ConsensusThreads(Option<Runtime>);

impl ConsensusThreads {
    /// Starts the threads.
    ///
    /// # Errors
    /// When the system allows no further thread.
    pub fn start() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("consensus")
            .on_thread_start(swell_system::priority::raise)
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Runs `work` on these threads. Tasks that `work` spawns run there too. Returns `None` if
    /// `work` panicked.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        self.0.as_ref()?.spawn(work).await.ok()
    }
}

impl Drop for ConsensusThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // Async code is not allowed to wait for a runtime's threads.
            runtime.shutdown_background();
        }
    }
}

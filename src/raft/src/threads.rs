//! Threads of their own for consensus: openraft's tasks and the proposer. Requests, sessions and
//! reads of state, however many, do not delay a heartbeat or a vote. Knows nothing of what runs on
//! them.

use std::io;

use tokio::runtime::{Builder, Runtime};

/// Threads for tasks. An entry passes through several of openraft's tasks, and waking another
/// thread for each takes longer than their work. What may take long while other servers wait
/// (applying, reading the log, snapshots) has further threads of this runtime.
const THREADS: usize = 1;

/// A runtime that may be dropped anywhere; what still runs on it then ends by itself.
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

    /// Runs `work` on them; what it spawns stays there. `None`: it panicked.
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
            // Waiting for them is not allowed in async code.
            runtime.shutdown_background();
        }
    }
}

//! Threads of their own for consensus: openraft's tasks, the log and the proposer. Requests, sessions and reads of state, however many, do
//! not delay a heartbeat or a vote. Knows nothing of what runs on them.

use std::io;

use tokio::runtime::{Builder, Runtime};

/// The nice value of the thread for tasks. On a busy machine it would answer heartbeats too late, and one election would follow another.
const NICENESS: i32 = -10;

/// The nice value of the calling thread.
fn niceness() -> i32 {
    // SAFETY: only numbers go in and out. It cannot fail for the caller itself.
    unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) }
}

/// Lowering it has no effect without the right to: `LimitNICE` in the unit, or root.
fn set_niceness(value: i32) {
    // SAFETY: only numbers go in. On Linux it concerns the calling thread alone.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, value) };
}

/// A runtime that may be dropped anywhere; what still runs on it then ends by itself.
///
/// It has one thread for tasks: an entry passes through several of openraft's, and waking another thread for each takes longer than their
/// work. What may take long while other servers wait (applying, reading the log, snapshots) has further threads. Those have the usual
/// priority, or a wave of reports would starve the sessions that pass on an abort. A lone server applies on the thread for tasks.
pub(super) struct ConsensusThreads(Option<Runtime>);

impl ConsensusThreads {
    /// Starts the threads.
    ///
    /// # Errors
    /// When the system allows no further thread.
    pub fn start() -> io::Result<Self> {
        let usual = niceness();
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("consensus")
            // A thread begins with the value of the one that starts it.
            .on_thread_start(move || set_niceness(usual))
            .enable_all()
            .build()?;
        runtime.spawn(async { set_niceness(NICENESS) });
        Ok(Self(Some(runtime)))
    }

    /// Runs `work` on them; what it spawns stays there. `None`: it panicked.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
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

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_thread_for_tasks_has_a_higher_priority() {
        let allowed = std::thread::spawn(|| {
            set_niceness(NICENESS);
            niceness()
        });
        let both = async { (niceness(), tokio::task::spawn_blocking(niceness).await.unwrap()) };
        assert_eq!(ConsensusThreads::start().unwrap().run(both).await, Some((allowed.join().unwrap(), niceness())));
    }
}

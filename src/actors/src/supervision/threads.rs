//! Threads of their own for some tasks, which then neither wait behind requests and sessions nor
//! keep those waiting. Knows nothing of the tasks.

use std::{io, thread, time::Duration};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// How long a thread of sessions pauses when it runs out of work. Frames that arrive meanwhile
/// share one wake-up, which saves about a tenth of the processor time of an idle server. A thread
/// that has been idle for longer answers at once.
const IDLE_PAUSE: Duration = Duration::from_millis(2);

/// A runtime that may be dropped anywhere; what still runs on it then is aborted.
pub(crate) struct Threads(Option<Runtime>);

impl Threads {
    /// Starts the threads.
    ///
    /// # Errors
    /// When the system allows no further thread.
    pub fn start(name: &str, count: usize) -> io::Result<Self> {
        Self::build(Builder::new_multi_thread().worker_threads(count).thread_name(name))
    }

    /// Starts a thread for each core, on which tasks that other threads wake come before those that
    /// sockets wake: a session sends an abort before the next one reads a report.
    ///
    /// # Errors
    /// When the system allows no further thread.
    pub fn for_sessions() -> io::Result<Self> {
        let pause = || thread::sleep(IDLE_PAUSE);
        Self::build(
            Builder::new_multi_thread()
                .global_queue_interval(1)
                .on_thread_park(pause)
                .thread_name("agent-sessions"),
        )
    }

    fn build(builder: &mut Builder) -> io::Result<Self> {
        let runtime = builder.enable_all().build()?;
        Ok(Self(Some(runtime)))
    }

    /// For spawning tasks on them; `None`: they are stopping.
    pub fn handle(&self) -> Option<Handle> {
        self.0.as_ref().map(|runtime| runtime.handle().clone())
    }

    /// Calls `spawn` here; the tasks that it spawns run on these threads.
    pub fn enter<T>(&self, spawn: impl FnOnce() -> T) -> T {
        let _entered = self.0.as_ref().map(Runtime::enter);
        spawn()
    }

    /// Runs `work` on them, and what it spawns. A panic there goes on here; `None`: they are
    /// stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        match AbortOnDropHandle::new(self.0.as_ref()?.spawn(work)).await {
            Ok(done) => Some(done),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => None,
        }
    }
}

impl Drop for Threads {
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
    use std::{sync::mpsc, time::Instant};

    use super::*;

    #[tokio::test]
    async fn reconciliation_that_reads_for_long_does_not_hold_up_the_only_thread_of_requests() {
        let threads = Threads::start("reconciler", 1).unwrap();
        let (release, held) = mpsc::channel();
        let reading = threads.run(async move { held.recv().unwrap() });
        // Runs on this test's one thread while the other one blocks.
        let request = async move { release.send(7).unwrap() };
        let (read, ()) = tokio::join!(reading, request);
        assert_eq!(read, Some(7));
    }

    #[test]
    fn work_that_trickles_in_wakes_a_thread_of_sessions_about_once_a_pause() {
        let began = Instant::now();
        let threads = Threads::for_sessions().unwrap();
        let handle = threads.handle().unwrap();
        let (sender, done) = mpsc::channel();
        for sender in vec![sender; 1_000] {
            handle.spawn(async move { sender.send(()).unwrap() });
            thread::sleep(Duration::from_micros(50));
        }
        assert_eq!(done.iter().count(), 1_000);
        let metrics = handle.metrics();
        let parks = (0..metrics.num_workers())
            .map(|worker| metrics.worker_park_count(worker))
            .max()
            .unwrap();
        let pauses = began.elapsed().as_millis() / IDLE_PAUSE.as_millis();
        // A thread may also wake for nothing, and then parks without a pause.
        assert!(u128::from(parks) <= 3 * pauses, "{parks} wake-ups in the time of {pauses} pauses");
    }
}

//! Dedicated threads for some tasks, so that those tasks neither wait behind requests and sessions
//! nor delay them.

use std::{io, thread, time::Duration};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// How long a session thread pauses when it runs out of work. Frames that arrive during the pause
/// share one wake-up, which saves about a tenth of an idle server's CPU time. A thread that has
/// been idle for longer responds immediately.
const IDLE_PAUSE: Duration = Duration::from_millis(2);

/// A runtime that may be dropped anywhere, even in async code. Dropping it aborts its tasks.
pub(crate) struct Threads(Option<Runtime>);

impl Threads {
    /// Starts the threads.
    ///
    /// # Errors
    /// When the system allows no further thread.
    pub fn start(name: &str, count: usize) -> io::Result<Self> {
        Self::build(Builder::new_multi_thread().worker_threads(count).thread_name(name))
    }

    /// Starts one thread per core. Tasks woken by other threads have priority over tasks woken by
    /// sockets, so one session sends an abort before the next one reads a report.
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

    /// Returns a handle for spawning tasks on these threads, or `None` if they are stopping.
    pub fn handle(&self) -> Option<Handle> {
        self.0.as_ref().map(|runtime| runtime.handle().clone())
    }

    /// Calls `spawn` on the current thread. The tasks that it spawns run on these threads.
    pub fn enter<T>(&self, spawn: impl FnOnce() -> T) -> T {
        let _entered = self.0.as_ref().map(Runtime::enter);
        spawn()
    }

    /// Runs `work`, and the tasks that it spawns, on these threads. Propagates a panic of `work`.
    /// Returns `None` if the threads are stopping.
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
            // Shut down in the background, because async code must not block on the threads.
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
        // A thread may also wake spuriously, and then parks without a pause.
        assert!(u128::from(parks) <= 3 * pauses, "{parks} wake-ups in the time of {pauses} pauses");
    }
}

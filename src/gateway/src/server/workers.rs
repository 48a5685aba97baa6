//! The threads that forward requests, each with a single-threaded runtime. A request and its
//! connection to an instance stay on one thread, so that no task has to wake another core.

use std::{io, num::NonZero, thread};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

/// Maximum threads that read and write buffer files for each worker.
const DISK_THREADS: usize = 4;

/// Running threads. When this is dropped, they drop their tasks and end.
#[derive(Debug)]
pub struct Workers {
    runtimes: Vec<Handle>,
    threads: TaskTracker,
    stop: DropGuard,
}

impl Workers {
    /// Starts a thread for each core that this process may use.
    ///
    /// # Errors
    /// When the system has no thread or file descriptor left.
    pub async fn start() -> io::Result<Self> {
        let stop = CancellationToken::new();
        let mut workers = Self {
            runtimes: Vec::new(),
            threads: TaskTracker::new(),
            stop: stop.clone().drop_guard(),
        };
        for number in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            let (started, runtime) = oneshot::channel();
            let stop = stop.clone();
            let running = workers.threads.token();
            thread::Builder::new().name(format!("gateway-{number}")).spawn(move || {
                work(started, &stop);
                drop(running);
            })?;
            workers.runtimes.push(runtime.await.map_err(io::Error::other)??);
        }
        Ok(workers)
    }

    /// The runtime of each thread; at least one.
    pub fn runtimes(&self) -> &[Handle] {
        &self.runtimes
    }

    /// Drops all tasks, and waits until their connections are closed.
    pub async fn stop(self) {
        drop(self.stop);
        self.threads.close();
        self.threads.wait().await;
    }
}

fn work(started: oneshot::Sender<io::Result<Handle>>, stop: &CancellationToken) {
    match Builder::new_current_thread().max_blocking_threads(DISK_THREADS).enable_all().build() {
        Ok(runtime) => {
            if started.send(Ok(runtime.handle().clone())).is_ok() {
                runtime.block_on(stop.cancelled());
            }
        }
        Err(error) => drop(started.send(Err(error))),
    }
}

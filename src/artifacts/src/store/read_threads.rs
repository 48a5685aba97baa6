//! A small dedicated thread pool for reading objects. Downloads by a whole fleet then cannot delay
//! other disk work, however slow the disk is.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::{Arc, mpsc},
    thread,
};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::{Result, StoreError};

/// Number of concurrent reads. It is enough to keep a disk's queue full.
const THREADS: usize = 8;

/// Maximum number of queued reads. Further reads wait to enter the queue.
const QUEUED_MAX: usize = 1024;

type Job = Box<dyn FnOnce() + Send>;

/// The thread pool. Its threads exit when it is dropped.
pub(super) struct ReadThreads {
    jobs: mpsc::SyncSender<Job>,
    /// One permit for each queue slot and each thread. The holder of a permit never blocks when it
    /// sends a job.
    places: Arc<Semaphore>,
}

impl ReadThreads {
    /// Starts the threads.
    ///
    /// # Errors
    /// When the system allows no further thread.
    pub fn start() -> io::Result<Self> {
        let (jobs, queue) = mpsc::sync_channel::<Job>(QUEUED_MAX);
        let queue = Arc::new(Mutex::new(queue));
        for number in 0..THREADS {
            let queue = Arc::clone(&queue);
            thread::Builder::new().name(format!("content-{number}")).spawn(move || work(&queue))?;
        }
        Ok(Self { jobs, places: Arc::new(Semaphore::new(QUEUED_MAX)) })
    }

    /// Runs `read` on one of the threads and waits for the result.
    ///
    /// # Errors
    /// When `read` fails or panics.
    pub async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let failed = |reason: &str| StoreError::Io {
            action: "read",
            path: PathBuf::new(),
            source: io::Error::other(reason),
        };

        // The semaphore is never closed.
        let place = Arc::clone(&self.places)
            .acquire_owned()
            .await
            .map_err(|_| failed("the store is closed"))?;
        let (answer, answered) = oneshot::channel();
        let job = Box::new(move || {
            let result = read();
            drop(place);
            // Sending fails if the client has gone away, which is harmless.
            drop(answer.send(result));
        });
        self.jobs.try_send(job).map_err(|_| failed("the threads that read objects have ended"))?;
        answered.await.map_err(|_| failed("reading panicked; see the log"))?
    }
}

fn work(queue: &Mutex<mpsc::Receiver<Job>>) {
    loop {
        let job = queue.lock().recv();
        let Ok(job) = job else { return };
        if catch_unwind(AssertUnwindSafe(job)).is_err() {
            tracing::error!("reading an object panicked");
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reads_go_on_after_panics_and_beside_readers_that_are_gone() {
        let threads = ReadThreads::start().unwrap();
        for _ in 0..2 * THREADS {
            let panicked = threads.run::<()>(|| panic!("planted")).await;
            assert!(panicked.unwrap_err().to_string().contains("read"));
        }
        let many = (0..2 * QUEUED_MAX).map(|number| threads.run(move || Ok(number)));
        let read = futures::future::try_join_all(many).await.unwrap();
        assert_eq!(read, (0..2 * QUEUED_MAX).collect::<Vec<_>>());
    }
}

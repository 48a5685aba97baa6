//! Works on a few objects at once. The threads end with each call, so they can borrow.

use std::{io, panic, thread};

use parking_lot::Mutex;

/// The number of objects that are sent or fetched at once. A server spends most of the time for an
/// object waiting for its disk and for other servers.
pub const TRANSFERS: usize = 8;

/// The number of threads that compress. The service keeps running, so it keeps some processors.
pub(crate) fn compressors() -> usize {
    thread::available_parallelism().map_or(1, usize::from).min(4)
}

/// Applies `work` to all `items` on up to `threads` threads, and returns the results in order. No
/// item is begun after one has failed.
pub fn map<T: Send, U: Send>(
    items: Vec<T>,
    threads: usize,
    work: impl Fn(T) -> io::Result<U> + Sync,
) -> io::Result<Vec<U>> {
    let threads = threads.min(items.len());
    let waiting = Mutex::new(items.into_iter().enumerate());
    let next = || waiting.lock().next();
    let work_through = || {
        let mut done = Vec::new();
        while let Some((place, item)) = next() {
            let result = work(item).inspect_err(|_| waiting.lock().by_ref().for_each(drop));
            done.push((place, result));
        }
        done
    };

    let mut results = thread::scope(|scope| {
        // The other threads do the share of one that cannot be started.
        let others: Vec<_> = (1..threads)
            .filter_map(|_| thread::Builder::new().spawn_scoped(scope, work_through).ok())
            .collect();
        let mut results = work_through();
        results.extend(others.into_iter().flat_map(joined));
        results
    });
    results.sort_by_key(|(place, _)| *place);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Runs `first` and `second` at the same time.
pub(crate) fn both<T: Send, U>(
    first: impl FnOnce() -> io::Result<T> + Send,
    second: impl FnOnce() -> io::Result<U>,
) -> io::Result<(T, U)> {
    thread::scope(|scope| {
        let first = thread::Builder::new().spawn_scoped(scope, first)?;
        let second = second();
        Ok((joined(first)?, second?))
    })
}

fn joined<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|cause| panic::resume_unwind(cause))
}

//! Writes changes to the log, syncs them, and answers the waiting callers.

use std::sync::Arc;

use rocksdb::{WriteBatch, WriteOptions};
use tokio::sync::mpsc;

use super::contents::{Change, ENTRIES, META, PURGED, Shared, VOTE};
use crate::StorageError;

/// Size in bytes at which a group is closed and written, so that its first change does not wait for
/// a huge write.
const GROUP_BYTES: usize = 4 << 20;

/// Called once a change is on disk, or failed to get there. Must not block.
pub type Done = Box<dyn FnOnce(Result<(), StorageError>) + Send>;

pub(super) struct Request {
    pub change: Change,
    pub done: Done,
}

/// Writes queued changes, one group at a time, until all senders are dropped.
pub(super) fn run(shared: &Shared, mut requests: mpsc::Receiver<Request>) {
    // Every vote and every answer to a heartbeat waits for this thread.
    swell_system::priority::raise();
    while let Some(first) = requests.blocking_recv() {
        let mut bytes = first.size();
        let mut group = vec![first];
        while bytes < GROUP_BYTES
            && let Ok(request) = requests.try_recv()
        {
            bytes += request.size();
            group.push(request);
        }
        let count = group.len();
        write(shared, &mut shared.failed.lock(), group);
        shared.state().queued -= count;
    }
}

/// Writes the group, syncs it, and answers each of its requests.
pub(super) fn write(shared: &Shared, failed: &mut Option<StorageError>, group: Vec<Request>) {
    #[cfg(feature = "testing")]
    if shared.gate.wait() == super::gate::Passage::Dead {
        // As in a killed process: nothing more reaches the disk, and nobody is answered.
        return;
    }
    if failed.is_none()
        && let Err(error) = sync(shared, &group)
    {
        tracing::error!(%error, "failed to write the log, acknowledging nothing more");
        *failed = Some(error);
    }

    for request in group {
        (request.done)(failed.clone().map_or(Ok(()), Err));
    }
}

fn sync(shared: &Shared, group: &[Request]) -> Result<(), StorageError> {
    let entries = shared.family(ENTRIES)?;
    let meta = shared.family(META)?;
    let mut batch = WriteBatch::default();
    for request in group {
        match &request.change {
            Change::Append(appended) => {
                for (index, bytes) in appended.iter() {
                    batch.put_cf(entries, index.to_be_bytes(), bytes);
                }
            }
            Change::Vote(vote) => batch.put_cf(meta, VOTE, vote),
            Change::Truncate(removed) => {
                for index in removed.clone() {
                    batch.delete_cf(entries, index.to_be_bytes());
                }
            }
            Change::Purge(removed, id) => {
                if !removed.is_empty() {
                    batch.delete_range_cf(
                        entries,
                        removed.start.to_be_bytes(),
                        removed.end.to_be_bytes(),
                    );
                }
                batch.put_cf(meta, PURGED, [&removed.end.to_be_bytes(), id.as_slice()].concat());
            }
        }
    }
    let mut synced = WriteOptions::default();
    synced.set_sync(true);
    swell_system::crash::delay("storage::log_delay_ms");
    swell_system::crash::point("storage::before_log_sync");
    shared
        .db
        .write_opt(batch, &synced)
        .map_err(|error| StorageError::rocks("write", &shared.path, error))?;
    swell_system::crash::point("storage::after_log_sync");

    let mut end = shared.flushed.end();
    let mut state = shared.state();
    for request in group {
        match &request.change {
            Change::Append(appended) => end = appended.last().map_or(end, |(index, _)| index + 1),
            Change::Truncate(removed) => end = end.min(removed.start),
            Change::Purge(removed, _) => end = end.max(removed.end),
            Change::Vote(_) => {}
        }
        match &request.change {
            // The index may have been truncated and queued again with another entry, so only the
            // entry that was written is removed from the tail.
            Change::Append(appended) => {
                for (index, bytes) in appended {
                    if state.tail.get(index).is_some_and(|queued| Arc::ptr_eq(queued, bytes)) {
                        state.tail.remove(index);
                    }
                }
            }
            Change::Vote(vote) => state.vote = Some(vote.clone()),
            Change::Truncate(_) | Change::Purge(..) => {}
        }
    }
    shared.flushed.set_end(end);
    Ok(())
}

impl Request {
    fn size(&self) -> usize {
        match &self.change {
            Change::Append(entries) => entries.iter().map(|(_, bytes)| bytes.len()).sum(),
            Change::Vote(bytes) | Change::Purge(_, bytes) => bytes.len(),
            Change::Truncate(range) => (range.end - range.start) as usize * 8,
        }
    }
}

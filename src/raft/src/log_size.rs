//! Bounds the size of the log in bytes. openraft only counts entries, but one entry may be a
//! thousand times as large as another.

use std::sync::Arc;

use tokio::sync::watch;

use crate::consensus::Consensus;

/// Divides the log into parts of a given size, as entries are appended.
#[derive(Clone)]
pub struct LogParts {
    part_bytes: usize,
    appended_bytes: usize,
    /// The index at which the newest complete part ends.
    end: watch::Sender<u64>,
}

impl LogParts {
    pub fn new(part_bytes: usize) -> Self {
        Self { part_bytes, appended_bytes: 0, end: watch::Sender::new(0) }
    }

    /// Counts the entry at `index`.
    pub fn append(&mut self, index: u64, bytes: usize) {
        self.appended_bytes += bytes;
        if self.appended_bytes >= self.part_bytes {
            self.appended_bytes = 0;
            self.end.send_replace(index);
        }
    }

    /// Takes a snapshot whenever a part is complete, and purges the previous part as far as a
    /// snapshot covers it.
    pub async fn purge(self, consensus: Arc<Consensus>) {
        let mut ends = self.end.subscribe();
        let mut before = 0;
        while let Ok(end) = ends.wait_for(|end| *end != before).await.map(|end| *end) {
            let covered = consensus
                .metrics(|metrics| metrics.snapshot)
                .map_or(0, |snapshot| snapshot.index.min(before));
            let trigger = consensus.raft.trigger();
            if (covered > 0 && trigger.purge_log(covered).await.is_err())
                || trigger.snapshot().await.is_err()
            {
                return;
            }
            before = end;
        }
    }
}

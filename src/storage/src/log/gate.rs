//! Lets a test pause the log's writer, so that entries are replicated but not yet on disk, and then
//! kill the writer in that state. For tests only.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

/// What the writer may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Passage {
    /// Write and sync.
    #[default]
    Open,
    /// Wait before the next write.
    Held,
    /// End without writing what is queued.
    Dead,
}

/// A gate that the writer must pass before every write to the log. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct WriterGate {
    passage: Arc<Mutex<Passage>>,
    changed: Arc<Condvar>,
}

impl WriterGate {
    /// Changes what the writer may do from its next write on.
    pub fn set(&self, passage: Passage) {
        *self.passage.lock() = passage;
        self.changed.notify_all();
    }

    /// Waits while the gate is held.
    pub(super) fn wait(&self) -> Passage {
        let mut passage = self.passage.lock();
        self.changed.wait_while(&mut passage, |passage| *passage == Passage::Held);
        *passage
    }
}

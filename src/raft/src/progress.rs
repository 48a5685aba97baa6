//! Tracks how far this server has applied the log, and what became of the entries that it proposed.
//!
//! Every server computes the same answers. The proposing server therefore takes the answers from
//! its own state machine, no matter which server leads or which message was lost.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

use crate::types::{Answers, LogId, Ticket};

/// The outcome of an entry that was proposed for one term.
pub enum Fate {
    Applied(Answers),
    /// A later term began without the entry, so it will never be applied.
    Dropped,
    /// A later term began, but the entry may have been part of a snapshot that this server
    /// installed.
    Unknown,
}

struct Expected {
    term: u64,
    /// Whether this server has skipped entries, by installing a snapshot, since this entry was
    /// proposed.
    has_gap: bool,
    fate: oneshot::Sender<Fate>,
}

/// The progress of applying. The state machine writes it, and waiting proposers and readers read
/// it.
#[derive(Default)]
pub struct Progress {
    applied: watch::Sender<Option<LogId>>,
    expected: Mutex<BTreeMap<Ticket, Expected>>,
}

impl Progress {
    /// Waits until views include the entry at `index`.
    pub async fn reached(&self, index: u64) {
        // The sender is our own field, so the wait does not fail.
        self.applied
            .subscribe()
            .wait_for(|last| last.map_or(0, |last| last.index) >= index)
            .await
            .ok();
    }

    /// The last entry that views include.
    pub fn last(&self) -> Option<LogId> {
        *self.applied.borrow()
    }

    /// Watches for an entry that is about to be proposed to the leader of `term`.
    pub fn expect(&self, ticket: Ticket, term: u64) -> oneshot::Receiver<Fate> {
        let (fate, receiver) = oneshot::channel();
        let mut expected = self.expected();
        expected.retain(|_, entry| !entry.fate.is_closed());
        expected.insert(ticket, Expected { term, has_gap: false, fate });
        end_earlier_terms(&mut expected, self.last());
        receiver
    }

    /// Records that views include the entries up to `last`. `answers` has the answers for the
    /// entries that carried commands.
    pub fn applied(&self, last: Option<LogId>, answers: Vec<(Ticket, Answers)>) {
        let mut expected = self.expected();
        self.applied.send_replace(last);
        for (ticket, answers) in answers {
            if let Some(entry) = expected.remove(&ticket) {
                entry.fate.send(Fate::Applied(answers)).ok();
            }
        }
        end_earlier_terms(&mut expected, last);
    }

    /// Records that views include a state up to `last` whose entries were not applied on this
    /// server.
    pub fn skipped(&self, last: Option<LogId>) {
        for entry in self.expected().values_mut() {
            entry.has_gap = true;
        }
        self.applied(last, Vec::new());
    }

    fn expected(&self) -> MutexGuard<'_, BTreeMap<Ticket, Expected>> {
        self.expected.lock()
    }
}

/// Resolves the expected entries of terms before that of `last`. Terms never decrease along the
/// log, so these entries can no longer arrive.
fn end_earlier_terms(expected: &mut BTreeMap<Ticket, Expected>, last: Option<LogId>) {
    let term = last.map_or(0, |last| last.leader_id.term);
    for (_, entry) in expected.extract_if(.., |_, entry| entry.term < term) {
        entry.fate.send(if entry.has_gap { Fate::Unknown } else { Fate::Dropped }).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_is_dropped_only_where_every_entry_of_its_term_was_seen() {
        let progress = Progress::default();
        let ticket = |number| Ticket { run: 1, number };
        let at = |term, index| Some(LogId::new_term_index(term, index));
        let mut kept = progress.expect(ticket(1), 2);
        let mut lost = progress.expect(ticket(2), 2);
        progress.applied(at(2, 5), vec![(Ticket { run: 9, number: 1 }, Vec::new())]);
        assert!(kept.try_recv().is_err() && lost.try_recv().is_err());
        progress.applied(at(3, 7), vec![(ticket(1), Vec::new())]);
        assert!(matches!(
            (kept.try_recv(), lost.try_recv()),
            (Ok(Fate::Applied(_)), Ok(Fate::Dropped))
        ));
        assert!(matches!(progress.expect(ticket(3), 2).try_recv(), Ok(Fate::Dropped)));

        let mut unsure = progress.expect(ticket(4), 3);
        progress.skipped(at(3, 90));
        assert!(unsure.try_recv().is_err(), "it may still follow the snapshot");
        progress.applied(at(4, 91), Vec::new());
        assert!(matches!(unsure.try_recv(), Ok(Fate::Unknown)));
    }
}

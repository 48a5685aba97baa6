//! Verifies the hash chain over the events of a backup, which may have gaps.

use swell_records::event::{Event, follow_chain};
use swell_values::{digest::Digest, event_seq::EventSeq};

/// The chain's hash after the events so far. It is `None` after a gap.
pub(crate) struct Chain(Option<Digest>);

impl Chain {
    /// The chain before the first event of a cluster.
    pub fn new() -> Self {
        Self(Some(Digest::default()))
    }

    /// Records a gap of missing events.
    pub fn skip(&mut self) {
        self.0 = None;
    }

    /// Advances the chain over the next events. The error identifies the first event that breaks
    /// the chain.
    pub fn follow(&mut self, events: &[Event]) -> Result<(), EventSeq> {
        let previous = self.0.or(events.first().map(|first| first.previous)).unwrap_or_default();
        self.0 = Some(follow_chain(previous, events)?);
        Ok(())
    }

    pub fn may_end_at(&self, head: Digest) -> bool {
        self.0.is_none_or(|own| own == head)
    }
}

//! Tracks the ranges of events that a server does not have.

use serde::{Deserialize, Serialize};

use swell_values::event_seq::EventSeq;

/// A range of missing events: all events after `after`, up to and including `up_to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The last event before the gap, or `0.0` if the gap begins with the very first event.
    pub after: EventSeq,
    /// The last event in the gap.
    pub up_to: EventSeq,
}

/// An ordered list of gaps that neither touch nor overlap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Gaps(Vec<Gap>);

impl Gaps {
    /// Adds a gap, and joins it with those that it touches.
    pub fn add(&mut self, mut gap: Gap) {
        if gap.up_to <= gap.after {
            return;
        }
        self.0.retain(|other| {
            let apart = other.up_to < gap.after || other.after > gap.up_to;
            if !apart {
                gap = Gap { after: gap.after.min(other.after), up_to: gap.up_to.max(other.up_to) };
            }
            apart
        });
        self.0.push(gap);
        self.0.sort_by_key(|gap| gap.after);
    }

    /// Takes the events of `filled` out of the gaps.
    pub fn remove(&mut self, filled: Gap) {
        let rests = |gap: &Gap| {
            [
                Gap { up_to: gap.up_to.min(filled.after), ..*gap },
                Gap { after: gap.after.max(filled.up_to), ..*gap },
            ]
        };
        self.0 = self.0.iter().flat_map(rests).filter(|gap| gap.after < gap.up_to).collect();
    }

    /// The gaps that follow `after`. A gap that contains `after` is shortened.
    pub fn beyond(mut self, after: EventSeq) -> Vec<Gap> {
        self.remove(Gap { after: EventSeq::default(), up_to: after });
        self.0
    }

    /// The gap that contains the position right after `after`.
    pub fn at(&self, after: EventSeq) -> Option<Gap> {
        self.0.iter().copied().find(|gap| gap.after <= after && after < gap.up_to)
    }

    /// The first gap that begins after `after`.
    pub fn first_from(&self, after: EventSeq) -> Option<Gap> {
        self.0.iter().copied().find(|gap| gap.after > after)
    }

    /// The end of the last gap, or `0.0` if there is no gap.
    pub fn end(&self) -> EventSeq {
        self.0.last().map_or(EventSeq::default(), |gap| gap.up_to)
    }
}

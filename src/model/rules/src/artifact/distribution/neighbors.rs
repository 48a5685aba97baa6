//! Decides which targets of a zone exchange pieces with each other. Targets are identified only by
//! their numbers.
//!
//! The members are arranged in several rings, each in a different pseudo-random order. A member's
//! neighbors are the members next to it in any ring. Such a union of random cycles is always
//! connected, and almost surely an expander (Law and Siu, "Distributed construction of random
//! expander networks", INFOCOM 2003). A member that joins or leaves changes only the lists of its
//! own neighbors.

use std::collections::BTreeSet;

use swell_wire::distribution::plan::scramble;

/// Number of rings. A member has up to twice as many neighbors.
const RINGS: usize = 10;

/// Number of members of a zone that fetch from the cache or the servers on behalf of all others.
const SEEDS: usize = 2;

/// The members of one zone. The neighbors depend only on the set of members, not on the order in
/// which they were added.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Neighborhood {
    /// The positions in each ring. A position has a hash in its high half and the target's number
    /// in its low half.
    rings: [BTreeSet<u64>; RINGS],
}

impl Neighborhood {
    /// Adds a member.
    pub fn insert(&mut self, target: u32) {
        for (ring, places) in self.rings.iter_mut().enumerate() {
            places.insert(place(ring, target));
        }
    }

    /// Removes a member.
    pub fn remove(&mut self, target: u32) {
        for (ring, places) in self.rings.iter_mut().enumerate() {
            places.remove(&place(ring, target));
        }
    }

    /// Number of members.
    pub fn size(&self) -> usize {
        self.rings[0].len()
    }

    /// The neighbors of `target`, sorted. For a target that is not a member, returns the neighbors
    /// that it would have.
    pub fn neighbors(&self, target: u32) -> Vec<u32> {
        let beside = self.rings.iter().enumerate().flat_map(|(ring, places)| {
            let own = place(ring, target);
            [
                places.range(..own).next_back().or(places.last()),
                places.range(own.saturating_add(1)..).next().or(places.first()),
            ]
        });
        let mut neighbors: Vec<u32> =
            beside.flatten().map(|place| *place as u32).filter(|other| *other != target).collect();
        neighbors.sort_unstable();
        neighbors.dedup();
        neighbors
    }

    /// The members that bring an artifact into the zone. They are neighbors of each other, so they
    /// can divide that work.
    pub fn seeds(&self) -> impl Iterator<Item = u32> {
        self.rings[0].iter().take(SEEDS).map(|place| *place as u32)
    }
}

fn place(ring: usize, target: u32) -> u64 {
    scramble((ring as u64) << 32 | u64::from(target)) << 32 | u64::from(target)
}

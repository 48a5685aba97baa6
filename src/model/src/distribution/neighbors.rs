//! Decides which targets of a zone exchange pieces with each other. Knows targets only by their
//! numbers.
//!
//! The members stand in several rings, each in another pseudo-random order, and a member's
//! neighbors are those beside it in any ring. Such a union of random cycles is always connected,
//! and almost surely an expander (Law and Siu, "Distributed construction of random expander
//! networks", INFOCOM 2003). A member that comes or goes changes only the lists of its own
//! neighbors.

use std::collections::BTreeSet;

/// Number of rings. A member has up to twice as many neighbors.
const RINGS: usize = 10;

/// Number of members of a zone that fetch from the cache or the servers for all others.
const SEEDS: usize = 2;

/// The members of one zone. The same members give the same neighbors, in whatever order they came.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Neighborhood {
    /// Places in each ring: a hash in the high half, and the target's number in the low half.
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

    /// The neighbors of `target`, in order. For a target that is not a member, those that it would
    /// have.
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

    /// The members that bring an artifact into the zone. They are neighbors, so that they divide
    /// that work.
    pub fn seeds(&self) -> impl Iterator<Item = u32> {
        self.rings[0].iter().take(SEEDS).map(|place| *place as u32)
    }
}

fn place(ring: usize, target: u32) -> u64 {
    scramble((ring as u64) << 32 | u64::from(target)) << 32 | u64::from(target)
}

/// The output function of SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number
/// generators", OOPSLA 2014).
pub(super) fn scramble(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}

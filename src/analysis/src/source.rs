//! Bounds the weight of one address. A client can invent any number of users, but not addresses.
//!
//! The bound is relative: no source counts for more events of a kind than the fourth busiest source
//! has had. It therefore fits any amount of traffic, and leaves alone what many users experience.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{ending::Class, split::User};

pub(crate) const SOURCES: usize = 256;

/// The rank of the source that sets the bound for the busier ones.
const RANK: usize = 4;

/// Users come from many addresses if this many sources were served lately.
const MANY: u32 = 8;

/// The length of the periods in which a [`Crowd`] counts.
const PERIOD_SECONDS: u64 = 300;

/// Users differ widely in how much they ask for, so the bound on served requests is looser.
pub(crate) const SERVED_FACTOR: u32 = 3;
const SERVED_MIN: u32 = 20;

/// One of 256 groups of addresses. All gateways group alike, and a group identifies nobody.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Source(pub u8);

impl Source {
    /// The source of an address. One customer may own a whole /48 of IPv6.
    pub fn of(address: IpAddr) -> Self {
        let network = match address.to_canonical() {
            IpAddr::V4(address) => u64::from(address.to_bits()),
            IpAddr::V6(address) => (address.to_bits() >> 80) as u64,
        };
        // Fibonacci hashing, which spreads neighboring addresses evenly.
        Self((network.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8)
    }
}

/// The most places that one source takes in a sample of users.
pub(crate) const PLACES_PER_SOURCE: u64 = 2;

/// The source behind a key in a sample of users, or the user itself if sources are not bounded.
pub(crate) fn client_of(sampled: User) -> u64 {
    let is_pooled = sampled.0 < PLACES_PER_SOURCE << u8::BITS;
    if is_pooled { sampled.0 % SOURCES as u64 } else { sampled.0 }
}

/// A set of sources.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sources([u64; SOURCES / 64]);

impl Sources {
    /// Whether `source` is in the set.
    pub fn contains(&self, source: Source) -> bool {
        self.0[usize::from(source.0 / 64)] & (1 << (source.0 % 64)) != 0
    }

    pub(crate) fn insert(&mut self, source: Source) {
        self.0[usize::from(source.0 / 64)] |= 1 << (source.0 % 64);
    }
}

/// Who was served in the last two periods that had traffic.
#[derive(Debug, Clone, Default)]
pub(crate) struct Crowd {
    number: u64,
    current: Period,
    previous: Period,
}

#[derive(Debug, Clone, Default)]
struct Period {
    seen: Sources,
    /// The sources seen in this period or the one before it.
    sources: u32,
    requests: u64,
    identified: u64,
}

impl Crowd {
    pub(crate) fn note(&mut self, source: Source, is_identified: bool, second: u64) {
        let number = second / PERIOD_SECONDS;
        // Threads may record slightly out of order.
        if number != self.number && number + 1 != self.number {
            self.number = number;
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.requests += 1;
        self.current.identified += u64::from(is_identified);

        if !self.current.seen.contains(source) {
            self.current.seen.insert(source);
            let words = self.current.seen.0.iter().zip(self.previous.seen.0);
            self.current.sources = words.map(|(now, before)| (now | before).count_ones()).sum();
        }
    }

    pub(crate) fn has_many_sources(&self) -> bool {
        self.current.sources >= MANY
    }

    pub(crate) fn is_only_source(&self, source: Source) -> bool {
        self.current.sources == 1 && self.current.seen.contains(source)
    }

    /// Whether at least 20 requests, and a quarter of all, carried a cookie or credentials.
    pub(crate) fn is_often_identified(&self) -> bool {
        let identified = self.current.identified + self.previous.identified;
        identified >= 20 && identified * 4 >= self.current.requests + self.previous.requests
    }
}

/// Decides which events of one kind count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Quota {
    /// By source. Empty until the first event.
    usage: Vec<Usage>,
    /// The number of events of the source at [`RANK`].
    level: u32,
    /// The number of sources with more events than `level`.
    above: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Usage {
    seen: u32,
    counted: u32,
}

impl Quota {
    /// Notes an event, and returns whether it counts.
    pub fn admit(&mut self, source: Source, class: Class) -> bool {
        self.note(source);
        self.take(source, class)
    }

    /// Notes an event, which may raise the bound for all sources.
    pub(crate) fn note(&mut self, source: Source) {
        self.usage.resize(SOURCES, Usage::default());
        let usage = &mut self.usage[usize::from(source.0)];
        self.above += usize::from(usage.seen == self.level);
        usage.seen = usage.seen.saturating_add(1);

        if self.above >= RANK {
            self.level = self.level.saturating_add(1);
            self.above = self.usage.iter().filter(|usage| usage.seen > self.level).count();
        }
    }

    /// Counts an event that was noted, unless its source has reached the bound.
    pub(crate) fn take(&mut self, source: Source, class: Class) -> bool {
        let bound = match class {
            Class::Served => self.level.saturating_mul(SERVED_FACTOR).max(SERVED_MIN),
            Class::Unusual | Class::Failed => self.level.max(1),
        };
        let Some(usage) = self.usage.get_mut(usize::from(source.0)) else { return false };
        let has_room = usage.counted < bound;
        usage.counted += u32::from(has_room);
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_of_one_customer_is_one_source() {
        let of = |address: &str| Source::of(address.parse().unwrap());
        assert_eq!(of("2001:db8:7:1::1"), of("2001:db8:7:ffff::2"));
        assert_ne!(of("2001:db8:7::1"), of("2001:db8:8::1"));
        assert_eq!(of("::ffff:192.0.2.1"), of("192.0.2.1"));
    }

    #[test]
    fn failures_of_everybody_count_and_a_flood_weighs_as_much_as_one_of_them() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut quota = Quota::default();
        let mut of_users = 0;
        let mut of_flood = 0;
        for _ in 0..1000 {
            of_users += u32::from(quota.admit(Source(random.u8(1..=50)), Class::Failed));
            of_flood += u32::from(quota.admit(Source(0), Class::Failed));
        }
        assert!(of_users > 950 && of_flood < 35, "{of_users}, {of_flood}");
    }
}

//! Counts the objects and bytes in the store. After a start, the count proceeds shard by shard
//! while objects are already being added and removed.

use super::{Stored, Totals};
use swell_values::digest::Digest;

/// Number of shards. The first byte of a digest selects its shard.
const SHARDS: u16 = 256;

/// The totals of the shards counted so far. Every change to an object is recorded while holding the
/// lock around this value.
#[derive(Default)]
pub(super) struct Count {
    totals: Totals,
    /// Number of shards counted so far. Shards are counted in order.
    shards: u16,
    /// Whether the shard being counted has changed since its count began.
    is_disturbed: bool,
}

impl Count {
    /// Records that an object's size changed from `before` to `now`. `None` means that the object
    /// does not exist.
    pub fn change(&mut self, digest: Digest, before: Option<u64>, now: Option<u64>) {
        let shard = u16::from(digest.0[0]);
        self.is_disturbed |= shard == self.shards;
        if shard < self.shards {
            let Totals { bytes, objects } = self.totals;
            self.totals = Totals {
                bytes: (bytes + now.unwrap_or(0)).saturating_sub(before.unwrap_or(0)),
                objects: (objects + u64::from(now.is_some()))
                    .saturating_sub(u64::from(before.is_some())),
            };
        }
    }

    /// The shard to count next; `None` when all are counted.
    pub fn begin(&mut self) -> Option<u8> {
        self.is_disturbed = false;
        u8::try_from(self.shards).ok()
    }

    /// Adds the objects of the shard that [`Count::begin`] returned. Returns false, and adds
    /// nothing, if the shard has changed since.
    pub fn finish(&mut self, objects: &[Stored]) -> bool {
        if !self.is_disturbed {
            self.totals.bytes += objects.iter().map(|stored| stored.size).sum::<u64>();
            self.totals.objects += objects.len() as u64;
            self.shards += 1;
        }
        !self.is_disturbed
    }

    /// The totals, once every shard is counted.
    pub fn totals(&self) -> Option<Totals> {
        (self.shards == SHARDS).then_some(self.totals)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn digest(shard: u8, number: u8) -> Digest {
        let mut digest = Digest([number; 32]);
        digest.0[0] = shard;
        digest
    }

    proptest! {
        /// Objects in three shards are added, changed and removed between any two steps of the
        /// count.
        #[test]
        fn count_equals_what_is_there_whatever_changes_meanwhile(steps in vec((any::<bool>(), 0..3_u8, 0..3_u8, prop::option::of(1..9_u64)), 0..60)) {
            let mut count = Count::default();
            let mut there = BTreeMap::new();
            // The listing of the shard that is being counted.
            let mut listed: Option<Vec<Stored>> = None;
            let list = |there: &BTreeMap<Digest, u64>, shard: u8| -> Vec<Stored> {
                there.iter().filter(|(digest, _)| digest.0[0] == shard).map(|(digest, size)| Stored { digest: *digest, size: *size }).collect()
            };
            for (counts, shard, number, size) in steps {
                if counts {
                    match listed.take() {
                        Some(objects) => drop(count.finish(&objects)),
                        None => listed = count.begin().map(|shard| list(&there, shard)),
                    }
                    continue;
                }
                let digest = digest(shard, number);
                let before = match size {
                    Some(size) => there.insert(digest, size),
                    None => there.remove(&digest),
                };
                count.change(digest, before, size);
            }
            while let Some(shard) = count.begin() {
                prop_assert_eq!(count.totals(), None);
                prop_assert!(count.finish(&list(&there, shard)));
            }
            prop_assert_eq!(count.totals(), Some(Totals { bytes: there.values().sum(), objects: there.len() as u64 }));
        }
    }
}

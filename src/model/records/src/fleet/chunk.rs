//! Stores sets of targets in chunks of a fixed size, so that a change writes only the chunks that
//! it touches, however large the fleet is.

use std::{
    collections::BTreeMap,
    fmt,
    ops::{BitAnd, BitOr, BitOrAssign, RangeInclusive, Sub},
};

use roaring::RoaringBitmap;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::tables::{Key, ReadTables, Record, Scan, Tables, TablesError};

/// Number of consecutive target numbers that one chunk covers.
pub const CHUNK_TARGETS: u32 = 1024;

const BYTES: usize = CHUNK_TARGETS as usize / 8;

/// The chunk that covers `target`.
pub const fn chunk_of(target: u32) -> u32 {
    target / CHUNK_TARGETS
}

/// The target numbers that the chunk `number` covers.
fn range(number: u32) -> RangeInclusive<u32> {
    let first = number.saturating_mul(CHUNK_TARGETS);
    first..=first.saturating_add(CHUNK_TARGETS - 1)
}

/// All target numbers that the chunk `number` covers.
pub fn targets_of(number: u32) -> RoaringBitmap {
    let mut targets = RoaringBitmap::new();
    targets.insert_range(range(number));
    targets
}

/// One chunk of a set, as a bitmap of 128 bytes: the lowest bit of the first byte is for the lowest
/// target number.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TargetChunk([u8; BYTES]);

impl Default for TargetChunk {
    fn default() -> Self {
        Self([0; BYTES])
    }
}

impl fmt::Debug for TargetChunk {
    /// Writes the members by their numbers within the chunk.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.bitmap(0)).finish()
    }
}

impl TargetChunk {
    /// The members of `targets` that the chunk `number` covers.
    pub fn of(targets: &RoaringBitmap, number: u32) -> Self {
        let mut chunk = Self::default();
        for target in targets.range(range(number)) {
            chunk.insert(target);
        }
        chunk
    }

    /// Whether `target`, which this chunk covers, is a member.
    pub fn contains(&self, target: u32) -> bool {
        let (byte, bit) = place(target);
        self.0[byte] & bit != 0
    }

    /// Adds `target`, which this chunk covers. Returns whether it was newly added.
    pub fn insert(&mut self, target: u32) -> bool {
        let (byte, bit) = place(target);
        let is_new = self.0[byte] & bit == 0;
        self.0[byte] |= bit;
        is_new
    }

    /// Removes `target`, which this chunk covers. Returns whether it was a member before.
    pub fn remove(&mut self, target: u32) -> bool {
        let (byte, bit) = place(target);
        let was_member = self.0[byte] & bit != 0;
        self.0[byte] &= !bit;
        was_member
    }

    /// Adds or removes `target`, which this chunk covers. Returns whether the chunk changed.
    pub fn set(&mut self, target: u32, is_member: bool) -> bool {
        if is_member { self.insert(target) } else { self.remove(target) }
    }

    /// Whether it has no member.
    pub fn is_empty(&self) -> bool {
        self.0 == [0; BYTES]
    }

    /// How many members it has, at most [`CHUNK_TARGETS`].
    pub fn len(&self) -> u32 {
        self.0.iter().map(|byte| byte.count_ones()).sum()
    }

    /// The members as target numbers, given that this chunk has the number `number`.
    pub fn bitmap(&self, number: u32) -> RoaringBitmap {
        if self.is_empty() {
            return RoaringBitmap::new();
        }
        RoaringBitmap::from_lsb0_bytes(*range(number).start(), &self.0)
    }

    /// Replaces the part of `targets` that the chunk `number` covers with this chunk's members.
    /// Returns the targets that were added or removed.
    pub fn replace_in(&self, number: u32, targets: &mut RoaringBitmap) -> RoaringBitmap {
        let before = Self::of(targets, number);
        if before == *self {
            return RoaringBitmap::new();
        }
        let now = self.bitmap(number);
        targets.remove_range(range(number));
        *targets |= &now;
        before.bitmap(number) ^ now
    }
}

impl BitAnd for TargetChunk {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(std::array::from_fn(|byte| self.0[byte] & other.0[byte]))
    }
}

impl BitOr for TargetChunk {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(std::array::from_fn(|byte| self.0[byte] | other.0[byte]))
    }
}

impl BitOrAssign for TargetChunk {
    fn bitor_assign(&mut self, other: Self) {
        *self = *self | other;
    }
}

impl Sub for TargetChunk {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(std::array::from_fn(|byte| self.0[byte] & !other.0[byte]))
    }
}

fn place(target: u32) -> (usize, u8) {
    let bit = (target % CHUNK_TARGETS) as usize;
    (bit / 8, 1 << (bit % 8))
}

impl Serialize for TargetChunk {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for TargetChunk {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl<'de> de::Visitor<'de> for Visitor {
            type Value = TargetChunk;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{BYTES} bytes")
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<TargetChunk, E> {
                bytes.try_into().map(TargetChunk).map_err(|_| E::invalid_length(bytes.len(), &self))
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<TargetChunk, A::Error> {
                let mut chunk = TargetChunk::default();
                for (place, byte) in chunk.0.iter_mut().enumerate() {
                    *byte = seq
                        .next_element()?
                        .ok_or_else(|| de::Error::invalid_length(place, &self))?;
                }
                Ok(chunk)
            }
        }

        deserializer.deserialize_bytes(Visitor)
    }
}

/// The numbers of the chunks that contain a member of `targets`, in order. Visits only one member
/// in each chunk.
pub fn chunk_numbers(targets: &RoaringBitmap) -> impl Iterator<Item = u32> {
    let after =
        |number: &u32| targets.range(range(*number).end().checked_add(1)?..).next().map(chunk_of);
    std::iter::successors(targets.min().map(chunk_of), after)
}

/// The chunks that have a member of `targets`, by number.
pub fn chunks_of(targets: &RoaringBitmap) -> BTreeMap<u32, TargetChunk> {
    chunk_numbers(targets).map(|number| (number, TargetChunk::of(targets, number))).collect()
}

/// A record that holds one chunk of a set. A chunk without members has no record.
pub trait ChunkRecord: Record {
    /// Identifies the set among sets of the same kind. For example, an environment's name
    /// identifies the set of its members.
    type Owner;

    fn new(owner: &Self::Owner, chunk: u32, targets: TargetChunk) -> Self;

    /// The number of the chunk, and its members.
    fn chunk(&self) -> (u32, &TargetChunk);

    /// The key of one chunk's record, whether or not the record exists.
    fn chunk_key(owner: &Self::Owner, chunk: u32) -> Key;
}

/// The members of the set whose records have keys that begin with `prefix`.
pub fn read_set<R: ChunkRecord, T: ReadTables>(
    tables: &T,
    prefix: Key,
) -> Result<RoaringBitmap, TablesError> {
    let mut targets = RoaringBitmap::new();
    tables.for_each(Scan::prefix(prefix), |record: R| {
        let (number, chunk) = record.chunk();
        targets |= chunk.bitmap(number);
    })?;
    Ok(targets)
}

/// Whether `target` is in the set of `owner`.
pub fn set_contains<R: ChunkRecord, T: ReadTables>(
    tables: &T,
    owner: &R::Owner,
    target: u32,
) -> Result<bool, TablesError> {
    let record: Option<R> = tables.get(&R::chunk_key(owner, chunk_of(target)))?;
    Ok(record.is_some_and(|record| record.chunk().1.contains(target)))
}

/// How many targets were added to a set and removed from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SetChange {
    pub added: u64,
    pub removed: u64,
}

/// Adds `added` to the set of `owner` and removes `removed` from it. Reads and writes only the
/// chunks that cover these targets.
pub fn change_set<R: ChunkRecord, T: Tables>(
    tables: &mut T,
    owner: &R::Owner,
    added: &RoaringBitmap,
    removed: &RoaringBitmap,
) -> Result<SetChange, TablesError> {
    let mut change = SetChange::default();
    for number in chunk_numbers(&(added | removed)) {
        let key = R::chunk_key(owner, number);
        let record: Option<R> = tables.get(&key)?;
        let before = record.map(|record| *record.chunk().1).unwrap_or_default();
        let mut after = before;
        change.added +=
            added.range(range(number)).filter(|target| after.insert(*target)).count() as u64;
        change.removed +=
            removed.range(range(number)).filter(|target| after.remove(*target)).count() as u64;
        put_chunk::<R, T>(tables, owner, number, before, after)?;
    }
    Ok(change)
}

/// Writes the chunk `number` of the set of `owner`, if `after` differs from `before`.
fn put_chunk<R: ChunkRecord, T: Tables>(
    tables: &mut T,
    owner: &R::Owner,
    number: u32,
    before: TargetChunk,
    after: TargetChunk,
) -> Result<(), TablesError> {
    if before == after {
        Ok(())
    } else if after.is_empty() {
        tables.delete::<R>(&R::chunk_key(owner, number))
    } else {
        tables.put(&R::new(owner, number, after))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::{fleet::LostTargets, tables::MemoryTables};

    #[test]
    fn chunk_of_another_length_is_refused_with_the_right_one() {
        let error = serde_json::from_str::<TargetChunk>("[1, 2]").unwrap_err().to_string();
        assert!(error.starts_with("invalid length 2, expected 128 bytes"), "{error}");
    }

    /// Generates target numbers near the boundaries of chunks and of bitmap containers, and some
    /// arbitrary ones.
    fn targets() -> impl Strategy<Value = RoaringBitmap> {
        let near = (0..70_u32, 0..4_u32)
            .prop_map(|(chunk, place)| chunk * CHUNK_TARGETS + [0, 1, 700, 1023][place as usize]);
        vec(prop_oneof![16 => near, 4 => any::<u32>(), 1 => Just(u32::MAX)], 0..60)
            .prop_map(RoaringBitmap::from_iter)
    }

    proptest! {
        #[test]
        fn chunks_hold_exactly_the_members_of_a_set(targets in targets()) {
            let chunks = chunks_of(&targets);
            prop_assert!(chunk_numbers(&targets).eq(chunks.keys().copied()), "each once, in order");
            prop_assert!(chunks.values().all(|chunk| !chunk.is_empty()));
            prop_assert_eq!(chunks.values().map(|chunk| u64::from(chunk.len())).sum::<u64>(), targets.len());
            let together = chunks.iter().fold(RoaringBitmap::new(), |all, (number, chunk)| all | chunk.bitmap(*number));
            prop_assert_eq!(&together, &targets);
            for (number, chunk) in chunks {
                let bytes = rmp_serde::to_vec_named(&chunk).unwrap();
                prop_assert_eq!(bytes.len(), BYTES + 2);
                prop_assert_eq!(rmp_serde::from_slice::<TargetChunk>(&bytes).unwrap(), chunk);
                prop_assert_eq!(serde_json::from_slice::<TargetChunk>(&serde_json::to_vec(&chunk).unwrap()).unwrap(), chunk);
                prop_assert!(chunk.bitmap(number).iter().all(|target| chunk.contains(target)));
            }
        }

        #[test]
        fn replaced_chunk_leaves_the_others_and_names_what_moved(before in targets(), after in targets(), number in 0..4_u32) {
            let mut held = before.clone();
            let moved = TargetChunk::of(&after, number).replace_in(number, &mut held);
            let covers = |target: &u32| chunk_of(*target) == number;
            let expected: RoaringBitmap =
                before.iter().filter(|target| !covers(target)).chain(after.iter().filter(covers)).collect();
            prop_assert_eq!(&held, &expected);
            prop_assert_eq!(moved, before ^ expected);
        }

        #[test]
        fn changed_set_equals_the_bitmap_that_changed(steps in vec((targets(), targets()), 1..5)) {
            let mut tables = MemoryTables::new();
            let mut expected = RoaringBitmap::new();
            for (added, removed) in steps {
                let before = expected.clone();
                expected = &(&expected | &added) - &removed;
                let change = change_set::<LostTargets, _>(&mut tables, &(), &added, &removed).unwrap();
                prop_assert_eq!(change.added, (&added - &before).len());
                prop_assert_eq!(before.len() + change.added - change.removed, expected.len());
                prop_assert_eq!(&read_set::<LostTargets, _>(&tables, Key::all()).unwrap(), &expected);
                let records: Vec<LostTargets> = tables.scan(&Scan::all(), 1000).unwrap();
                prop_assert!(records.iter().all(|record| !record.targets.is_empty()), "an empty chunk has a record");
                for target in added.iter().chain(&removed).take(5) {
                    prop_assert_eq!(set_contains::<LostTargets, _>(&tables, &(), target).unwrap(), expected.contains(target));
                }
            }
        }
    }

    #[test]
    fn chunk_of_the_wrong_size_is_refused() {
        let bytes = rmp_serde::to_vec(&vec![0_u8; BYTES - 1]).unwrap();
        assert!(rmp_serde::from_slice::<TargetChunk>(&bytes).is_err());
    }

    #[test]
    fn chunk_shows_its_members_by_their_numbers_within_it() {
        assert_eq!(format!("{:?}", TargetChunk::of(&[1025, 1030].into(), 1)), "{1, 6}");
    }
}

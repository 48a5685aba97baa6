//! Maps the targets of a chunk to values. The map stores one set of targets for each value, because
//! most targets of a chunk have the same value.

use serde::{Deserialize, Serialize};

use super::chunk::TargetChunk;

/// A map with at most one value for each target. Entries are sorted by value, and no entry has an
/// empty set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ChunkValues<V>(Vec<(V, TargetChunk)>);

impl<V> Default for ChunkValues<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<V: Ord> ChunkValues<V> {
    /// The value of `target`, which the chunk covers.
    pub fn get(&self, target: u32) -> Option<&V> {
        self.0.iter().find(|(_, targets)| targets.contains(target)).map(|(value, _)| value)
    }

    /// The targets whose value is `value`.
    pub fn with(&self, value: &V) -> TargetChunk {
        self.0
            .binary_search_by(|(known, _)| known.cmp(value))
            .map_or_else(|_| TargetChunk::default(), |place| self.0[place].1)
    }

    /// Every value with its targets, in order.
    pub fn iter(&self) -> impl Iterator<Item = &(V, TargetChunk)> {
        self.0.iter()
    }

    /// The targets that have any value.
    pub fn targets(&self) -> TargetChunk {
        self.0.iter().fold(TargetChunk::default(), |all, (_, targets)| all | *targets)
    }

    /// Sets the value of `targets`, or removes their value if `value` is `None`.
    pub fn set(&mut self, targets: TargetChunk, value: Option<V>) {
        for (_, others) in &mut self.0 {
            *others = *others - targets;
        }
        if let Some(value) = value
            && !targets.is_empty()
        {
            match self.0.binary_search_by(|(known, _)| known.cmp(&value)) {
                Ok(place) => self.0[place].1 |= targets,
                Err(place) => self.0.insert(place, (value, targets)),
            }
        }
        self.0.retain(|(_, targets)| !targets.is_empty());
    }

    /// Sets or removes the value of one target. Returns whether that changed anything.
    pub fn replace(&mut self, target: u32, value: Option<&V>) -> bool
    where
        V: Clone,
    {
        let is_other = self.get(target) != value;
        if is_other {
            let mut only = TargetChunk::default();
            only.insert(target);
            self.set(only, value.cloned());
        }
        is_other
    }

    /// The targets whose value differs from the one in `other`.
    pub fn moved(&self, other: &Self) -> TargetChunk {
        let stayed = self.0.iter().fold(TargetChunk::default(), |all, (value, targets)| {
            all | (*targets & other.with(value))
        });
        (self.targets() | other.targets()) - stayed
    }

    /// Whether no target has a value.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn chunk_values_equal_a_map_by_target(steps in vec((vec(0..1024_u32, 0..6), prop::option::of(0..4_u16)), 0..20)) {
            let mut values = ChunkValues::default();
            let mut expected = BTreeMap::new();
            for (targets, value) in steps {
                let values_before = values.clone();
                let before = expected.clone();
                values.set(TargetChunk::of(&targets.iter().copied().collect(), 0), value);
                for target in targets {
                    match value {
                        Some(value) => expected.insert(target, value),
                        None => expected.remove(&target),
                    };
                }
                prop_assert!(values.iter().is_sorted_by(|(one, _), (next, _)| one < next));
                prop_assert!(values.iter().all(|(value, targets)| !targets.is_empty() && values.with(value) == *targets));
                prop_assert_eq!(values.is_empty(), expected.is_empty());
                prop_assert_eq!(values.targets().bitmap(0).iter().collect::<Vec<_>>(), expected.keys().copied().collect::<Vec<_>>());
                let moved = values.moved(&values_before).bitmap(0);
                prop_assert!((0..1024).all(|target| moved.contains(target) == (before.get(&target) != expected.get(&target))));
                for (target, value) in &expected {
                    prop_assert_eq!(values.get(*target), Some(value));
                }
            }
        }
    }
}

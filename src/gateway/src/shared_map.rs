//! A copy-on-write map whose clones share their entries. Cloning it and changing a clone are both
//! cheap, even with many entries.

use std::{
    borrow::Borrow,
    collections::{HashMap, hash_map::RandomState},
    hash::{BuildHasher, Hash},
    sync::Arc,
};

/// Number of parts. A change copies one part, and a clone copies only the pointers to the parts.
const PARTS: usize = 256;

/// A map whose entries are divided into [`PARTS`] parts by the hash of their keys.
#[derive(Debug, Clone)]
pub struct SharedMap<K, V> {
    parts: Vec<Arc<HashMap<K, V>>>,
    hasher: RandomState,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self { parts: vec![Arc::default(); PARTS], hasher: RandomState::new() }
    }
}

impl<K: Clone + Eq + Hash, V: Clone> SharedMap<K, V> {
    /// The value of `key`.
    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.parts[self.part_of(key)].get(key)
    }

    /// Sets the value of `key`, or removes it.
    pub fn set(&mut self, key: &K, value: Option<V>) {
        let place = self.part_of(key);
        let part = Arc::make_mut(&mut self.parts[place]);
        match value {
            Some(value) => part.insert(key.clone(), value),
            None => part.remove(key),
        };
    }

    /// All values, in no order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.parts.iter().flat_map(|part| part.values())
    }

    fn part_of<Q: Hash + ?Sized>(&self, key: &Q) -> usize {
        self.hasher.hash_one(key) as usize % PARTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_copy_shares_all_parts_but_one_and_leaves_the_first_as_it_was() {
        let mut map = SharedMap::default();
        (0..5000).for_each(|number: u32| map.set(&number, Some(number)));
        let mut copy = map.clone();
        copy.set(&7, Some(8));
        assert_eq!((map.get(&7), copy.get(&7), copy.get(&5000)), (Some(&7), Some(&8), None));
        assert_eq!(
            map.parts
                .iter()
                .zip(&copy.parts)
                .filter(|(one, other)| !Arc::ptr_eq(one, other))
                .count(),
            1
        );
        copy.set(&7, None);
        assert_eq!((copy.get(&7), map.values().count(), copy.values().count()), (None, 5000, 4999));
    }
}

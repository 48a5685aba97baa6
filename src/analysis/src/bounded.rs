//! A generic map of bounded size. Merging such maps gives the same result in any order.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Combines two values of one key. The order of merges must not matter.
pub(crate) trait Merge: Copy {
    fn merge(&mut self, other: Self);
}

/// Keeps the `MAX` lowest keys. A key that was dropped can never be added again, so every value
/// that is kept is complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Bounded<K, V, const MAX: usize>(BTreeMap<K, V>);

impl<K, V, const MAX: usize> Default for Bounded<K, V, MAX> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Copy, V: Merge, const MAX: usize> Bounded<K, V, MAX> {
    pub(crate) fn add(&mut self, key: K, value: V) {
        if self.is_full() && self.0.last_key_value().is_some_and(|(last, _)| key > *last) {
            return;
        }
        self.0.entry(key).and_modify(|kept| kept.merge(value)).or_insert(value);
        if self.0.len() > MAX {
            self.0.pop_last();
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (key, value) in other.iter() {
            self.add(key, value);
        }
    }

    /// Removes an entry. Nothing may be added afterward, since its value could be incomplete.
    pub(crate) fn remove(&mut self, key: &K) {
        self.0.remove(key);
    }

    /// Like [`Self::remove`], for all keys that are not `wanted`.
    pub(crate) fn retain(&mut self, wanted: impl Fn(K) -> bool) {
        self.0.retain(|key, _| wanted(*key));
    }

    pub(crate) fn is_full(&self) -> bool {
        self.0.len() >= MAX
    }

    /// The entries, lowest key first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (K, V)> {
        self.0.iter().map(|(key, value)| (*key, *value))
    }

    /// The values, lowest key first.
    pub(crate) fn values(&self) -> impl Iterator<Item = V> {
        self.0.values().copied()
    }
}

/// Serialized as a list of pairs, since JSON allows only strings as keys.
impl<K: Serialize, V: Serialize, const MAX: usize> Serialize for Bounded<K, V, MAX> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(&self.0)
    }
}

impl<'de, K: Deserialize<'de> + Ord + Copy, V: Deserialize<'de> + Merge, const MAX: usize>
    Deserialize<'de> for Bounded<K, V, MAX>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut map = Self::default();
        for (key, value) in Vec::<(K, V)>::deserialize(deserializer)? {
            map.add(key, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Merge for u8 {
        fn merge(&mut self, other: Self) {
            *self += other;
        }
    }

    #[test]
    fn oversized_list_keeps_its_lowest_keys() {
        let map: Bounded<u8, u8, 2> =
            serde_json::from_str("[[9,1],[5,1],[7,1],[9,1],[5,1]]").unwrap();
        assert_eq!(serde_json::to_string(&map).unwrap(), "[[5,2],[7,1]]");
    }
}

//! A cache of the most recently written records, for the single writer of state. Commands mostly
//! read what the preceding commands wrote, and RocksDB would have to find those records among all
//! their versions.

use std::collections::HashMap;

use super::records;
use swell_records::tables::{Record, Table, TablesError};

/// Maximum bytes of cached writes. Beyond this size, the whole cache is cleared.
const BYTES_MAX: usize = 2 << 20;

/// Overhead in bytes that each write counts on top of its key and value, both in the cache and in a
/// write batch.
const WRITE_BYTES: usize = 64;

/// A table and an encoded key in it.
pub(super) type TableKey = (Table, Vec<u8>);

/// The last change of a key.
pub(super) enum Write {
    /// An encoded record.
    Put(Vec<u8>),
    Delete,
}

impl Write {
    pub fn record<R: Record>(&self) -> Result<Option<R>, TablesError> {
        match self {
            Self::Put(value) => records::decode(value).map(Some),
            Self::Delete => Ok(None),
        }
    }

    /// An upper bound on the bytes that this write takes under `key`.
    pub fn size(&self, (_, key): &TableKey) -> usize {
        match self {
            Self::Put(value) => WRITE_BYTES + key.len() + value.capacity(),
            Self::Delete => WRITE_BYTES + key.len(),
        }
    }
}

/// A subset of the committed writes. Each one matches the database's current value.
#[derive(Default)]
pub(super) struct RecentWrites {
    writes: HashMap<TableKey, Write>,
    bytes: usize,
}

impl RecentWrites {
    pub fn get(&self, key: &TableKey) -> Option<&Write> {
        self.writes.get(key)
    }

    /// Adds all writes of a committed transaction.
    pub fn extend(&mut self, writes: impl IntoIterator<Item = (TableKey, Write)>) {
        for (key, write) in writes {
            if let Some((key, replaced)) = self.writes.remove_entry(&key) {
                self.bytes -= replaced.size(&key);
            }
            self.bytes += write.size(&key);
            self.writes.insert(key, write);
            if self.bytes > BYTES_MAX {
                self.clear();
            }
        }
    }

    /// Clears the cache. Any code that writes without a transaction must call this.
    pub fn clear(&mut self) {
        self.writes.clear();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_writes_are_bounded_and_never_older_than_the_last() {
        let mut recent = RecentWrites::default();
        let key = |number: u32| (Table::Tokens, number.to_be_bytes().to_vec());
        recent.extend(
            (0..9999).map(|_| (key(0), Write::Put(vec![1; 1000]))).chain([(key(1), Write::Delete)]),
        );
        assert_eq!(recent.writes.len(), 2);
        assert_eq!(recent.bytes, 2 * (WRITE_BYTES + 4) + 1000);
        recent.extend([(key(0), Write::Put(vec![2; BYTES_MAX]))]);
        assert!(recent.get(&key(0)).is_none());
        recent.extend((0..9999).map(|number| (key(number), Write::Put(vec![3; 1000]))));
        assert!(recent.writes.len() < BYTES_MAX / 1000 && recent.get(&key(9998)).is_some());
    }
}

//! The records that were written last, for the one writer of state. Commands mostly read what
//! commands shortly before them wrote, and RocksDB has to find that among all its versions. Knows
//! nothing of the database.

use std::collections::HashMap;

use super::records;
use swell_model::tables::{Record, Table, TablesError};

/// Most bytes of writes; beyond it all are forgotten.
const BYTES_MAX: usize = 2 << 20;

/// Bytes for which a write counts beside its key and value, in memory as in a batch.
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

    /// Bytes that it takes at most under `key`.
    pub fn size(&self, (_, key): &TableKey) -> usize {
        match self {
            Self::Put(value) => WRITE_BYTES + key.len() + value.capacity(),
            Self::Delete => WRITE_BYTES + key.len(),
        }
    }
}

/// Some of the committed writes, each as the database has it now.
#[derive(Default)]
pub(super) struct RecentWrites {
    writes: HashMap<TableKey, Write>,
    bytes: usize,
}

impl RecentWrites {
    pub fn get(&self, key: &TableKey) -> Option<&Write> {
        self.writes.get(key)
    }

    /// Takes in all writes of a transaction that was committed.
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

    /// Forgets all, as whoever writes without a transaction must.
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
        let (mut recent, key) =
            (RecentWrites::default(), |number: u32| (Table::Tokens, number.to_be_bytes().to_vec()));
        recent.extend(
            (0..9999).map(|_| (key(0), Write::Put(vec![1; 1000]))).chain([(key(1), Write::Delete)]),
        );
        assert_eq!((recent.writes.len(), recent.bytes), (2, 2 * (WRITE_BYTES + 4) + 1000));
        recent.extend([(key(0), Write::Put(vec![2; BYTES_MAX]))]);
        assert!(recent.get(&key(0)).is_none());
        recent.extend((0..9999).map(|number| (key(number), Write::Put(vec![3; 1000]))));
        assert!(recent.writes.len() < BYTES_MAX / 1000 && recent.get(&key(9998)).is_some());
    }
}

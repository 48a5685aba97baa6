//! Tables that keep their writes in memory, on top of read-only state.

use std::{any::Any, collections::BTreeMap};

use super::{Key, ReadTables, Record, Scan, Table, Tables, TablesError};

/// Written records by key; `None` for a deleted one.
type Writes = BTreeMap<Key, Option<Box<dyn Any>>>;

/// State as it would be after some writes.
pub struct Overlay<'t, T> {
    below: &'t T,
    writes: BTreeMap<Table, Writes>,
}

impl<'t, T> Overlay<'t, T> {
    pub fn new(below: &'t T) -> Self {
        Self { below, writes: BTreeMap::new() }
    }
}

impl<T: ReadTables> ReadTables for Overlay<'_, T> {
    fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError> {
        match self.writes.get(&R::TABLE).and_then(|writes| writes.get(key)) {
            Some(written) => Ok(written.as_ref().and_then(|record| record.downcast_ref().cloned())),
            None => self.below.get(key),
        }
    }

    fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
        let Some(writes) = self.writes.get(&R::TABLE) else {
            return self.below.read_first(scan, limit);
        };
        let is_beyond = |key: &&Key| {
            scan.after
                .as_ref()
                .is_none_or(|after| if scan.backwards { *key < after } else { *key > after })
        };
        let from_prefix = writes.range(&scan.prefix..).map(|(key, _)| key);
        let written: Vec<&Key> = from_prefix
            .take_while(|key| key.0.starts_with(&scan.prefix.0))
            .filter(is_beyond)
            .collect();

        // Each write hides at most one record.
        let mut records: Vec<R> = self.below.read_first(scan, limit + written.len())?;
        records.retain(|record| !writes.contains_key(&record.key()));
        for key in written {
            records.extend(self.get::<R>(key)?);
        }

        records.sort_by_cached_key(R::key);
        if scan.backwards {
            records.reverse();
        }
        records.truncate(limit);
        Ok(records)
    }
}

impl<T: ReadTables> Tables for Overlay<'_, T> {
    fn put<R: Record>(&mut self, record: &R) -> Result<(), TablesError> {
        self.writes
            .entry(R::TABLE)
            .or_default()
            .insert(record.key(), Some(Box::new(record.clone())));
        Ok(())
    }

    fn delete<R: Record>(&mut self, key: &Key) -> Result<(), TablesError> {
        self.writes.entry(R::TABLE).or_default().insert(key.clone(), None);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use swell_values::{ids::BuildId, testing::name};

    use super::*;
    use crate::{
        build::OpenBuild,
        tables::{MemoryTables, key},
    };

    #[test]
    fn scan_shows_what_was_written_in_the_place_of_what_is_below() {
        let open = |number| OpenBuild { build: BuildId(number), pipeline: name("shop") };
        let mut below = MemoryTables::new();
        [1, 2, 4, 6].into_iter().for_each(|number| below.put(&open(number)).unwrap());
        let mut tables = Overlay::new(&below);
        tables.delete::<OpenBuild>(&key(1_u64)).unwrap();
        [4, 5].into_iter().for_each(|number| tables.put(&open(number)).unwrap());
        assert_eq!(tables.scan::<OpenBuild>(&Scan::all(), 3).unwrap(), [2, 4, 5].map(open));
        assert_eq!(
            tables.scan::<OpenBuild>(&Scan::all().backwards().after(key(5_u64)), 9).unwrap(),
            [4, 2].map(open)
        );
        assert_eq!(
            tables.scan::<OpenBuild>(&Scan::all().after(key(4_u64)), 9).unwrap(),
            [5, 6].map(open)
        );
        assert_eq!(
            tables.scan::<OpenBuild>(&Scan::all().after(key(5_u64)), 9).unwrap(),
            [open(6)],
            "beyond all writes"
        );
    }
}

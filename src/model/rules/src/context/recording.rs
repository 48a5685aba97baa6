//! Notes every write of a command, so that its changes are published and counted.

use std::collections::BTreeMap;

use swell_records::{
    change::Change,
    tables::{Key, ReadTables, Record, Scan, Table, Tables, TablesError, Uses},
};

/// Tables that record every change made through them, so that no rule can forget to publish one.
pub struct RecordingTables<'t, T> {
    tables: &'t mut T,
    changes: BTreeMap<(Table, Key), Option<Change>>,
    /// The uses of releases before and after the changes, for each changed record that can use
    /// releases.
    uses: BTreeMap<(Table, Key), (Uses, Uses)>,
}

impl<'t, T> RecordingTables<'t, T> {
    /// Wraps `tables`, and records all changes from now on.
    pub fn new(tables: &'t mut T) -> Self {
        Self { tables, changes: BTreeMap::new(), uses: BTreeMap::new() }
    }

    /// Returns one change for each changed record, ordered by table and key.
    pub fn into_changes(self) -> Vec<Change> {
        self.changes.into_values().flatten().collect()
    }

    /// Removes and returns the old and new uses of releases for each record that changed since the
    /// last call.
    pub(crate) fn take_uses(&mut self) -> Vec<(Uses, Uses)> {
        std::mem::take(&mut self.uses).into_values().collect()
    }

    fn note_uses<R: Record>(&mut self, key: &Key, after: Uses) -> Result<(), TablesError>
    where
        T: ReadTables,
    {
        if let Some((_, kept)) = self.uses.get_mut(&(R::TABLE, key.clone())) {
            *kept = after;
            return Ok(());
        }
        let before = self.tables.get::<R>(key)?.map(|record| record.uses()).unwrap_or_default();
        self.uses.insert((R::TABLE, key.clone()), (before, after));
        Ok(())
    }
}

impl<T: ReadTables> ReadTables for RecordingTables<'_, T> {
    fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError> {
        self.tables.get(key)
    }

    fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
        self.tables.read_first(scan, limit)
    }
}

impl<T: Tables> Tables for RecordingTables<'_, T> {
    fn put<R: Record>(&mut self, record: &R) -> Result<(), TablesError> {
        if R::HAS_USES {
            self.note_uses::<R>(&record.key(), record.uses())?;
        }
        self.tables.put(record)?;
        if Change::is_published(R::TABLE) {
            self.changes.insert((R::TABLE, record.key()), Change::of_written(record));
        }
        Ok(())
    }

    fn delete<R: Record>(&mut self, key: &Key) -> Result<(), TablesError> {
        if R::HAS_USES {
            self.note_uses::<R>(key, Uses::default())?;
        }
        self.tables.delete::<R>(key)?;
        if Change::is_published(R::TABLE) {
            self.changes
                .insert((R::TABLE, key.clone()), Some(Change::Removed(R::TABLE, key.clone())));
        }
        Ok(())
    }
}

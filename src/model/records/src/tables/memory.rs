//! State in memory, for tests and simulations.

use std::{any::Any, collections::BTreeMap, sync::Arc};

use super::{Key, ReadTables, Record, Scan, Table, Tables, TablesError};

/// The records of one table in memory. Both keys and records are shared, so that copying a table
/// allocates little.
type MemoryTable = BTreeMap<Arc<Key>, Arc<dyn Any + Send + Sync>>;

/// State in ordered maps, for tests and simulations. Cloning it is cheap: a table is shared until
/// it is written.
#[derive(Clone, Default)]
pub struct MemoryTables {
    /// The tables, indexed by their position in [`Table::ALL`]. Empty until the first write.
    tables: Vec<Option<Arc<MemoryTable>>>,
}

impl MemoryTables {
    /// Tables without any record.
    pub fn new() -> Self {
        Self::default()
    }

    /// All records of a table in the order of their keys, without copying them.
    #[cfg(any(test, feature = "testing"))]
    pub fn records<R: Record>(&self) -> impl Iterator<Item = &R> {
        self.table(R::TABLE).values().filter_map(|value| value.downcast_ref())
    }

    /// The record under `key`, without copying it.
    #[cfg(feature = "testing")]
    pub fn find<R: Record>(&self, key: &Key) -> Option<&R> {
        self.table(R::TABLE).get(key)?.downcast_ref()
    }

    /// The tables that have records.
    #[cfg(any(test, feature = "testing"))]
    pub fn in_use(&self) -> std::collections::BTreeSet<Table> {
        Table::ALL.into_iter().filter(|table| !self.table(*table).is_empty()).collect()
    }

    fn table(&self, table: Table) -> &MemoryTable {
        static EMPTY: MemoryTable = BTreeMap::new();
        self.tables.get(table as usize).and_then(Option::as_deref).unwrap_or(&EMPTY)
    }

    fn table_mut(&mut self, table: Table) -> &mut MemoryTable {
        self.tables.resize(Table::ALL.len(), None);
        Arc::make_mut(self.tables[table as usize].get_or_insert_default())
    }

    fn record<R: Record>(value: &Arc<dyn Any + Send + Sync>) -> Result<R, TablesError> {
        value.downcast_ref().cloned().ok_or_else(|| TablesError::Failed {
            tried: "read",
            table: R::TABLE,
            cause: "a record of another kind is kept there".to_owned(),
        })
    }
}

impl ReadTables for MemoryTables {
    fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError> {
        self.table(R::TABLE).get(key).map(Self::record).transpose()
    }

    fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
        let within = |key: &Key| key.0.starts_with(&scan.prefix.0);
        let first = match &scan.after {
            Some(after) if !scan.backwards => after.max(&scan.prefix),
            _ => &scan.prefix,
        };
        let selected =
            self.table(R::TABLE).range::<Key, _>(first..).take_while(|(key, _)| within(key));
        let beyond = |key: &Key| match &scan.after {
            None => true,
            Some(after) if scan.backwards => key < after,
            Some(after) => key > after,
        };
        let selected =
            selected.filter(|(key, _)| beyond(key)).map(|(_, value)| Self::record(value));
        if scan.backwards {
            let mut all = selected.collect::<Result<Vec<_>, _>>()?;
            all.reverse();
            all.truncate(limit);
            return Ok(all);
        }
        selected.take(limit).collect()
    }
}

impl Tables for MemoryTables {
    fn put<R: Record>(&mut self, record: &R) -> Result<(), TablesError> {
        self.table_mut(R::TABLE).insert(Arc::new(record.key()), Arc::new(record.clone()));
        Ok(())
    }

    fn delete<R: Record>(&mut self, key: &Key) -> Result<(), TablesError> {
        self.table_mut(R::TABLE).remove(key);
        Ok(())
    }
}

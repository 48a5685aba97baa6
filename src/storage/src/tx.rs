//! A transaction on state that reads its own writes. It spans many commands, and each rejected
//! command is undone on its own. Writes stay in memory until the commit, so that a record which
//! every command changes reaches the database only once
//! (docs/adr/0009-writes-of-a-batch-in-memory.md).

use std::{any::Any, collections::BTreeMap};

use rocksdb::{ReadOptions, WriteBatch, WriteOptions};

use super::{
    StorageError,
    codec::{encode, encode_key},
    recent_writes::{TableKey, Write},
    records::{self, KeyRange, failed},
    state::{Applied, StateDb},
};
use swell_records::{
    cluster::Cluster,
    tables::{Key, ReadTables, Record, Scan, Table, Tables, TablesError},
};

/// Estimated bytes that the log position takes in a write batch. Most positions take fewer.
const POSITION_BYTES_USUAL: usize = 512;

/// A set of changes that become visible together. They are discarded if the transaction is dropped
/// without [`StateTx::commit`].
pub struct StateTx<'a> {
    db: &'a StateDb,
    read_options: ReadOptions,
    /// The last write to each key.
    writes: BTreeMap<TableKey, Write>,
    /// For each write since the savepoint, the entry that it replaced in `writes`. Oldest first.
    undo_log: Vec<(TableKey, Option<Write>)>,
    /// A decoded copy of the cluster's record in `writes`, since every command reads the record
    /// that the previous command wrote.
    cluster: Option<Cluster>,
    written_bytes: usize,
}

impl StateDb {
    /// Begins a transaction. Only one may be open at a time, since two would overwrite each other's
    /// records.
    pub fn transaction(&self) -> StateTx<'_> {
        StateTx::new(self)
    }
}

impl<'a> StateTx<'a> {
    fn new(db: &'a StateDb) -> Self {
        let writes = BTreeMap::new();
        let undo_log = Vec::new();
        Self {
            db,
            read_options: ReadOptions::default(),
            writes,
            undo_log,
            cluster: None,
            written_bytes: 0,
        }
    }

    /// Sets the point to which [`StateTx::rollback_to_savepoint`] returns. Before the first call,
    /// that point is the beginning of the transaction.
    pub fn savepoint(&mut self) {
        self.undo_log.clear();
    }

    /// Undoes what was written since the savepoint.
    pub fn rollback_to_savepoint(&mut self) {
        self.cluster = None;
        for (key, replaced) in self.undo_log.drain(..).rev() {
            match replaced {
                Some(write) => self.writes.insert(key, write),
                None => self.writes.remove(&key),
            };
        }
    }

    /// Total size of all written records, including those of commands that were undone.
    pub fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// Atomically writes all changes and the new log position `applied`. The data is in the page
    /// cache when this returns, so it survives a crash of the process. It is on disk after
    /// [`StateDb::sync`].
    ///
    /// # Errors
    /// When the write fails. No change is visible then, and the node must stop.
    pub fn commit(self, applied: &Applied) -> Result<(), StorageError> {
        let bytes: usize = self.writes.iter().map(|(key, write)| write.size(key)).sum();
        let mut batch = WriteBatch::with_capacity_bytes(bytes + POSITION_BYTES_USUAL);
        for ((table, key), write) in &self.writes {
            let family = self.db.family(table.name())?;
            match write {
                Write::Put(value) => batch.put_cf(family, key, value),
                Write::Delete => batch.delete_cf(family, key),
            }
        }

        self.db.put_applied(&mut batch, applied)?;
        swell_system::crash::point("storage::before_state_commit");
        self.db.write(batch, &WriteOptions::default(), Some(applied.clone()))?;
        swell_system::crash::point("storage::after_state_commit");
        self.db.recent_writes().extend(self.writes);
        Ok(())
    }

    fn write(&mut self, key: TableKey, write: Write) {
        let replaced = self.writes.insert(key.clone(), write);
        self.undo_log.push((key, replaced));
    }
}

impl ReadTables for StateTx<'_> {
    fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError> {
        if let Some(cluster) =
            (&self.cluster as &dyn Any).downcast_ref::<Option<R>>().and_then(Option::as_ref)
            && key.0.is_empty()
        {
            return Ok(Some(cluster.clone()));
        }
        let key = (R::TABLE, encode_key(key));
        let written = self
            .writes
            .get(&key)
            .map(Write::record)
            .or_else(|| self.db.recent_writes().get(&key).map(Write::record));
        written.unwrap_or_else(|| records::get(self.db.rocks(), &self.read_options, &key.1))
    }

    /// Merges the writes of this transaction with the records in the database.
    fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
        let Some(range) = KeyRange::of(scan) else { return Ok(Vec::new()) };
        let mut writes =
            self.writes.range((R::TABLE, range.first.clone())..(R::TABLE, range.end.clone()));
        let mut stored = range.cursor::<R>(self.db.rocks(), ReadOptions::default())?;
        let mut found = Vec::new();
        loop {
            let next = if scan.backwards { writes.next_back() } else { writes.next() };
            stored.read_until(next.map(|((_, key), _)| key.as_slice()), limit, &mut found)?;
            match next {
                Some((_, write)) if found.len() < limit => found.extend(write.record()?),
                _ => return Ok(found),
            }
        }
    }
}

impl Tables for StateTx<'_> {
    fn put<R: Record>(&mut self, record: &R) -> Result<(), TablesError> {
        let key = encode_key(&record.key());
        let value = encode(record).map_err(|error| failed("write", R::TABLE, error))?;
        self.written_bytes += key.len() + value.len();
        self.write((R::TABLE, key), Write::Put(value));
        if let Some(cluster) = (record as &dyn Any).downcast_ref::<Cluster>() {
            self.cluster = Some(cluster.clone());
        }
        Ok(())
    }

    fn delete<R: Record>(&mut self, key: &Key) -> Result<(), TablesError> {
        self.cluster.take_if(|_| R::TABLE == Table::Cluster);
        self.write((R::TABLE, encode_key(key)), Write::Delete);
        Ok(())
    }
}

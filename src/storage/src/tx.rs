//! A transaction on state that reads its own writes: many commands, each undone alone when it is
//! rejected. Writes stay in memory until the commit, so that a record which every command changes
//! reaches the database once (docs/adr/0009-writes-of-a-batch-in-memory.md).

use std::{any::Any, collections::BTreeMap};

use rocksdb::{ReadOptions, WriteBatch, WriteOptions};

use super::{
    StorageError,
    codec::{encode, encode_key},
    recent_writes::{TableKey, Write},
    records::{self, KeyRange, failed},
    state::{Applied, StateDb},
};
use swell_model::{
    cluster::Cluster,
    tables::{Key, ReadTables, Record, Scan, Table, Tables, TablesError},
};

/// Most positions in the log take fewer bytes of a batch.
const POSITION_BYTES_USUAL: usize = 512;

/// Changes that become visible together, or not at all when it is dropped without
/// [`StateTx::commit`].
pub struct StateTx<'a> {
    db: &'a StateDb,
    read_options: ReadOptions,
    /// The last write to each key.
    writes: BTreeMap<TableKey, Write>,
    /// What each write since the savepoint replaced in `writes`, oldest first.
    undo_log: Vec<(TableKey, Option<Write>)>,
    /// The cluster's record as `writes` has it: every command reads what the one before it wrote.
    cluster: Option<Cluster>,
    written_bytes: usize,
}

impl<'a> StateTx<'a> {
    pub(super) fn new(db: &'a StateDb) -> Self {
        let (writes, undo_log) = (BTreeMap::new(), Vec::new());
        Self {
            db,
            read_options: ReadOptions::default(),
            writes,
            undo_log,
            cluster: None,
            written_bytes: 0,
        }
    }

    /// Sets where [`StateTx::rollback_to_savepoint`] goes back to. Until then that is the beginning
    /// of the transaction.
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

    /// Size of all records that were written, those of undone commands among them.
    pub fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// Writes everything together with the position in the log that it brings state to. In the page
    /// cache when this returns, so that it survives the process; on disk after [`StateDb::sync`].
    ///
    /// # Errors
    /// When it could not be written: nothing is visible then, and the node must stop.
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

    /// Merges the writes of this transaction into what the database has.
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

//! Consistent reads of state. Knows nothing of who writes.

use std::sync::{Arc, OnceLock, Weak};

use rocksdb::{ReadOptions, Snapshot};

use super::{
    codec::encode_key,
    records::{self, KeyRange},
    state::StateDb,
};
use swell_model::tables::{Key, ReadTables, Record, Scan, TablesError};

/// State as it was at one moment: what is applied later does not show. Cheap to clone. Drop it soon: it keeps old versions of records
/// on disk.
#[derive(Clone)]
pub struct View {
    inner: Arc<Inner>,
    /// Reads fail once this is gone.
    reader: Option<Weak<()>>,
}

struct Inner {
    applied: OnceLock<u64>,
    // Dropped before the database that it belongs to, since fields are dropped in this order.
    snapshot: Snapshot<'static>,
    db: Arc<StateDb>,
}

impl View {
    pub(super) fn new(db: Arc<StateDb>) -> Self {
        let snapshot = db.rocks().snapshot();
        // SAFETY: the snapshot borrows the database inside `db`, whose place in memory does not change: it is behind an `Arc`
        // that is kept beside the snapshot and dropped after it, and the database is only closed when the last `Arc` is dropped.
        let snapshot = unsafe { std::mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        Self { inner: Arc::new(Inner { applied: OnceLock::new(), snapshot, db }), reader: None }
    }

    /// The same state, whose reads fail with [`TablesError::Abandoned`] once `reader` is dropped.
    #[must_use]
    pub fn while_alive(self, reader: &Arc<()>) -> Self {
        Self { reader: Some(Arc::downgrade(reader)), ..self }
    }

    /// Index of the last log entry that this shows; 0 where nothing was applied yet.
    pub fn applied(&self) -> u64 {
        *self.inner.applied.get_or_init(|| self.inner.db.applied_in(&self.inner.snapshot))
    }

    pub(super) fn snapshot(&self) -> (&StateDb, &Snapshot<'_>) {
        (&self.inner.db, &self.inner.snapshot)
    }

    fn read_options(&self) -> Result<ReadOptions, TablesError> {
        if self.reader.as_ref().is_some_and(|reader| reader.strong_count() == 0) {
            return Err(TablesError::Abandoned);
        }
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.inner.snapshot);
        Ok(options)
    }
}

impl ReadTables for View {
    fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError> {
        records::get(self.inner.db.rocks(), &self.read_options()?, &encode_key(key))
    }

    fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
        let mut found = Vec::new();
        if let Some(range) = KeyRange::of(scan) {
            range.cursor(self.inner.db.rocks(), self.read_options()?)?.read_until(None, limit, &mut found)?;
        }
        Ok(found)
    }
}

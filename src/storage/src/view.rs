//! Consistent reads of state.

use std::sync::{Arc, Weak};

use rocksdb::{ReadOptions, Snapshot};

use super::{
    codec::encode_key,
    records::{self, KeyRange},
    reports::ReportDecoder,
    state::{Committed, StateDb},
};
use swell_records::{
    fleet::observation::{Observation, ReadReports, Report},
    tables::{Key, ReadTables, Record, Scan, TablesError},
};

/// State as it was at one moment, without any entry that is applied later. Cheap to clone. Drop a
/// view soon, because it keeps old versions of records on disk.
#[derive(Clone)]
pub struct View {
    /// Declared before `db`, which may remove its directory when it is dropped.
    committed: Arc<Committed>,
    db: Arc<StateDb>,
    /// If set, reads fail once this reference is dead.
    reader: Option<Weak<()>>,
}

impl View {
    pub(super) fn new(db: Arc<StateDb>) -> Self {
        Self { committed: db.committed(), db, reader: None }
    }

    /// The same state, whose reads fail with [`TablesError::Abandoned`] once `reader` is dropped.
    #[must_use]
    pub fn while_alive(self, reader: &Arc<()>) -> Self {
        Self { reader: Some(Arc::downgrade(reader)), ..self }
    }

    /// Index of the last log entry that this view includes, or 0 if nothing was applied yet.
    pub fn applied(&self) -> u64 {
        self.committed.applied.as_ref().map_or(0, |applied| applied.index)
    }

    pub(super) fn snapshot(&self) -> (&StateDb, &Snapshot<'_>) {
        (&self.db, self.committed.snapshot())
    }

    fn check_reader(&self) -> Result<(), TablesError> {
        if self.reader.as_ref().is_some_and(|reader| reader.strong_count() == 0) {
            Err(TablesError::Abandoned)
        } else {
            Ok(())
        }
    }

    fn read_options(&self) -> Result<ReadOptions, TablesError> {
        self.check_reader()?;
        let mut options = ReadOptions::default();
        options.set_snapshot(self.committed.snapshot());
        Ok(options)
    }
}

impl ReadTables for View {
    fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError> {
        records::get(self.db.rocks(), &self.read_options()?, &encode_key(key))
    }

    fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
        let mut found = Vec::new();
        if let Some(range) = KeyRange::of(scan) {
            range
                .cursor(self.db.rocks(), self.read_options()?)?
                .read_until(None, limit, &mut found)?;
        }
        Ok(found)
    }
}

impl ReadReports for View {
    fn for_each_report(&self, mut each: impl FnMut(u32, &Report)) -> Result<(), TablesError> {
        let Some(range) = KeyRange::of(&Scan::all()) else { return Ok(()) };
        let mut options = self.read_options()?;
        let mut decoder = ReportDecoder::default();
        // A scan of all reports would evict everything else from the block cache.
        options.fill_cache(false);
        range.cursor::<Observation>(self.db.rocks(), options)?.for_each_value(|value| {
            self.check_reader()?;
            let (target, report) = decoder
                .decode(value)
                .map_err(|error| records::failed("read", Observation::TABLE, error))?;
            each(target, report);
            Ok(())
        })
    }
}

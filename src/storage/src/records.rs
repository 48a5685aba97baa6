//! Reads typed records from the database of state, by key or in key order. Transactions and views
//! share this code.

use std::{cmp::Ordering, marker::PhantomData};

use rocksdb::{ColumnFamily, DB, DBRawIterator, ReadOptions};

use super::codec::{self, encode_key, end_of_prefix};
use swell_records::tables::{Record, Scan, Table, TablesError};

pub(super) fn failed(tried: &'static str, table: Table, cause: impl ToString) -> TablesError {
    TablesError::Failed { tried, table, cause: cause.to_string() }
}

fn family(db: &DB, table: Table) -> Result<&ColumnFamily, TablesError> {
    db.cf_handle(table.name())
        .ok_or_else(|| failed("read", table, "the table has no column family"))
}

pub(super) fn decode<R: Record>(value: &[u8]) -> Result<R, TablesError> {
    codec::decode(value).map_err(|error| failed("read", R::TABLE, error))
}

pub(super) fn get<R: Record>(
    db: &DB,
    options: &ReadOptions,
    key: &[u8],
) -> Result<Option<R>, TablesError> {
    let value = db
        .get_pinned_cf_opt(family(db, R::TABLE)?, key, options)
        .map_err(|error| failed("read", R::TABLE, error))?;
    value.map(|value| decode(&value)).transpose()
}

/// The encoded key range of a scan, from `first` (inclusive) to `end` (exclusive).
pub(super) struct KeyRange {
    pub first: Vec<u8>,
    pub end: Vec<u8>,
    backwards: bool,
}

impl KeyRange {
    /// The key range of `scan`, or `None` if no key can be in it.
    pub fn of(scan: &Scan) -> Option<Self> {
        let prefix = encode_key(&scan.prefix);
        let mut first = prefix.clone();
        let mut end = end_of_prefix(prefix);
        if let Some(after) = &scan.after {
            let mut after = encode_key(after);
            if scan.backwards {
                end = end.min(after);
            } else {
                // Appending a 0 gives the smallest byte string that sorts after the key.
                after.push(0);
                first = first.max(after);
            }
        }
        (first < end).then_some(Self { first, end, backwards: scan.backwards })
    }

    /// Opens a cursor at the record with which the scan begins.
    pub fn cursor<R: Record>(
        self,
        db: &DB,
        mut options: ReadOptions,
    ) -> Result<Cursor<'_, R>, TablesError> {
        options.set_iterate_lower_bound(self.first);
        options.set_iterate_upper_bound(self.end);
        let mut iterator = db.raw_iterator_cf_opt(family(db, R::TABLE)?, options);
        match self.backwards {
            false => iterator.seek_to_first(),
            true => iterator.seek_to_last(),
        }
        Ok(Cursor { iterator, backwards: self.backwards, records: PhantomData })
    }
}

/// A position in a [`KeyRange`].
pub(super) struct Cursor<'a, R> {
    iterator: DBRawIterator<'a>,
    backwards: bool,
    records: PhantomData<R>,
}

impl<R: Record> Cursor<'_, R> {
    /// Calls `each` with the bytes of every remaining record.
    pub fn for_each_value(
        mut self,
        mut each: impl FnMut(&[u8]) -> Result<(), TablesError>,
    ) -> Result<(), TablesError> {
        while let Some(value) = self.iterator.value() {
            each(value)?;
            self.advance();
        }
        self.iterator.status().map_err(|error| failed("read", R::TABLE, error))
    }

    /// Adds records to `found` until it has `limit` of them, the range ends, or the key `stop` is
    /// reached. A record under `stop` is skipped.
    pub fn read_until(
        &mut self,
        stop: Option<&[u8]>,
        limit: usize,
        found: &mut Vec<R>,
    ) -> Result<(), TablesError> {
        while found.len() < limit
            && let Some((key, value)) = self.iterator.item()
        {
            match stop.map_or(Ordering::Less, |stop| {
                if self.backwards { stop.cmp(key) } else { key.cmp(stop) }
            }) {
                Ordering::Less => found.push(decode(value)?),
                Ordering::Equal => {}
                Ordering::Greater => break,
            }
            self.advance();
        }
        self.iterator.status().map_err(|error| failed("read", R::TABLE, error))
    }

    fn advance(&mut self) {
        match self.backwards {
            false => self.iterator.next(),
            true => self.iterator.prev(),
        }
    }
}

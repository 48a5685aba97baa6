//! Exports and imports tables of state as runs of encoded records, for backups. Unlike database
//! files, runs are safe to read from any source, and equal tables give equal bytes.

use rocksdb::{WriteBatch, WriteOptions};

use super::{StorageError, View, rocks, state::StateDb};
use swell_records::tables::Table;

/// A run ends with the record that brings it to this size.
const RUN_BYTES: usize = 1 << 20;

/// Calls `each` with the records of `table`, one run at a time. A run has alternating keys and
/// values, each preceded by its length.
///
/// # Errors
/// When the table is damaged, or `each` fails.
pub fn export<E: From<StorageError>>(
    view: &View,
    table: Table,
    mut each: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let (db, snapshot) = view.snapshot();
    let mut records = snapshot.raw_iterator_cf_opt(db.family(table.name())?, rocks::once());
    let mut run = Vec::new();
    records.seek_to_first();
    while let Some((key, value)) = records.item() {
        for field in [key, value] {
            run.extend_from_slice(&(field.len() as u32).to_be_bytes());
            run.extend_from_slice(field);
        }
        records.next();
        if run.len() >= RUN_BYTES || !records.valid() {
            each(&run)?;
            run.clear();
        }
    }
    Ok(records.status().map_err(|error| StorageError::rocks("read", db.path(), error))?)
}

/// Adds a run of [`export`] to a database that no node uses. It is on disk after [`flush`].
///
/// # Errors
/// When the run is malformed, or cannot be written.
pub fn import(db: &StateDb, table: Table, mut run: &[u8]) -> Result<(), StorageError> {
    let family = db.family(table.name())?;
    let mut batch = WriteBatch::default();
    while !run.is_empty() {
        let record = take_field(&mut run).zip(take_field(&mut run));
        let (key, value) = record
            .ok_or_else(|| StorageError::damaged(db.path(), "a record to import is truncated"))?;
        batch.put_cf(family, key, value);
    }
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    db.recent_writes().clear();
    db.write(batch, &options, db.applied())
}

/// Writes all imported records to disk.
///
/// # Errors
/// When the write fails.
pub fn flush(db: &StateDb) -> Result<(), StorageError> {
    for table in Table::ALL {
        db.rocks()
            .flush_cf(db.family(table.name())?)
            .map_err(|error| StorageError::rocks("write", db.path(), error))?;
    }
    Ok(())
}

fn take_field<'a>(run: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = run.split_first_chunk()?;
    let (field, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *run = rest;
    Some(field)
}

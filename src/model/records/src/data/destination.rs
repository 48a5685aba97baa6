//! The one place off the cluster's machines that receives its backups and snapshots.

use serde::{Deserialize, Serialize};

use crate::tables::{Key, ReadTables, Record, Table, TablesError};

/// The destination that an administrator has named.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// A directory, or the address of a bucket. It contains no credentials.
    pub location: String,
}

impl Destination {
    /// Reads the record. None if the cluster has no destination.
    pub fn load<T: ReadTables>(tables: &T) -> Result<Option<Self>, TablesError> {
        tables.get(&Key::all())
    }
}

impl Record for Destination {
    const TABLE: Table = Table::Destination;

    fn key(&self) -> Key {
        Key::all()
    }
}

//! The one place off the cluster's machines that receives its backups and snapshots.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::units::Timestamp;

use crate::tables::{Key, ReadTables, Record, Table, TablesError};

/// The destination that an administrator has named.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// A directory, or the address of a bucket. It contains no credentials.
    pub location: String,
    /// None for a directory.
    pub bucket: Option<BucketAccess>,
    /// The public keys for which the seal key is wrapped.
    pub recipients: Vec<String>,
    /// Whether it is a directory on the file system of a server's data, and so is lost with it.
    pub is_on_server: bool,
    /// The log index at which it was last set.
    pub revision: u64,
    /// The generations from which the present one descends, nearest first.
    pub ancestors: Vec<u64>,
    /// The present generation.
    pub generation: u64,
    /// The other generations that an administrator has declared gone. The leader deletes them once
    /// the present one has everything.
    pub pruned: BTreeSet<u64>,
    pub progress: CopyProgress,
}

/// How the servers reach a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketAccess {
    /// None for Amazon S3.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// The text of a credentials file, sealed with the seal key.
    pub sealed_credentials: Vec<u8>,
}

/// What the leader last reported about copying.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProgress {
    /// The moment that this generation's newest backup of the cluster shows.
    pub backed_up_at: Option<Timestamp>,
    /// Number of objects that this backup lacks, because no server could deliver them.
    pub missing_objects: u64,
    /// The other generations that the destination holds.
    pub other_generations: BTreeSet<u64>,
    /// Why something cannot be copied.
    pub failure: Option<String>,
}

/// Actions on the destination. Administrators propose them, unless a variant says otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DestinationAction {
    /// Names the destination, or changes its settings: `cluster.destination-set`. In another place,
    /// no snapshot counts as copied.
    Set(Box<DestinationSettings>),
    /// Ends the copying, and deletes nothing: `cluster.destination-removed`.
    Remove,
    /// Confirms that the clusters of other generations are gone: `cluster.destination-pruned`.
    Prune { generations: BTreeSet<u64> },
    /// Records how copying goes, unless the destination was set again after `revision`. Appends no
    /// event. Proposed by the leader.
    RecordProgress { revision: u64, progress: CopyProgress },
}

/// The fields of a [`Destination`] that are set together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationSettings {
    pub location: String,
    pub bucket: Option<BucketAccess>,
    pub recipients: Vec<String>,
    pub is_on_server: bool,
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

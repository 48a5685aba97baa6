//! The record of the cluster's certificate authority (CA). Knows nothing of what its certificates
//! and its sealed key contain.

use serde::{Deserialize, Serialize};

use crate::{
    digest::Digest,
    tables::{Key, ReadTables, Record, Table, TablesError, key},
    units::{Millis, Timestamp},
};

/// Number of CAs, the present one included, of which a machine must trust one to find its way back.
/// Verifiers bound chains.
pub const AUTHORITIES_KEPT: usize = 6;

/// The CA that signs, of which there is one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// One more than the number of rotations.
    pub number: u64,
    /// SHA-256 of its public key, by which clients trust it.
    pub hash: Digest,
    /// Its self-signed certificate, as PEM.
    pub root: String,
    /// Certificates of this CA and of former ones as PEM, each signed by the next. At most
    /// [`AUTHORITIES_KEPT`].
    pub chain: Vec<String>,
    /// Its private key, encrypted with the seal key.
    pub sealed_key: Vec<u8>,
    /// By the cluster's clock once it is applied, as the times of backups are.
    pub created_at: Timestamp,
    /// Uptimes of the cluster at which the former CAs of `chain` were replaced, in its order. Set
    /// when this one is applied.
    pub replaced_at: Vec<Millis>,
}

impl Authority {
    /// Reads the CA. None until the first server has recorded it.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn read<T: ReadTables>(tables: &T) -> Result<Option<Self>, TablesError> {
        tables.get(&key(0_u64))
    }

    /// The number of the CA that signs, or of the first until it is recorded.
    pub(crate) fn present_number<T: ReadTables>(tables: &T) -> Result<u64, TablesError> {
        Ok(Self::read(tables)?.map_or(1, |authority| authority.number))
    }
}

impl Record for Authority {
    const TABLE: Table = Table::Authority;

    fn key(&self) -> Key {
        key(0_u64)
    }
}

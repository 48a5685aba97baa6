//! The record of the cluster's certificate authority (CA). This module treats the certificates and
//! the sealed key as opaque.

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    units::{Millis, Timestamp},
};

use crate::tables::{Key, ReadTables, Record, Table, TablesError, key};

/// Number of CAs kept in the chain, including the current one. A machine that was offline must
/// trust one of them to reconnect. The number is limited because verifiers limit the length of a
/// chain.
pub const AUTHORITIES_KEPT: usize = 6;

/// The cluster's single active CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The CA's sequence number, which is the number of rotations plus one.
    pub number: u64,
    /// SHA-256 of the CA's public key, which clients pin.
    pub hash: Digest,
    /// The CA's self-signed certificate, as PEM.
    pub root: String,
    /// Certificates of this CA and of former ones, as PEM. Each is signed by the next one in the
    /// list. There are at most [`AUTHORITIES_KEPT`].
    pub chain: Vec<String>,
    /// The CA's private key, encrypted with the seal key.
    pub sealed_key: Vec<u8>,
    /// Time at which the CA was created. It is set from the cluster's clock when the command is
    /// applied, like the times of backups.
    pub created_at: Timestamp,
    /// The cluster uptime at which each former CA in `chain` was replaced, in the same order. Set
    /// when the command that records this CA is applied.
    pub replaced_at: Vec<Millis>,
}

impl Authority {
    /// Reads the CA. None until the first server has recorded it.
    pub fn read<T: ReadTables>(tables: &T) -> Result<Option<Self>, TablesError> {
        tables.get(&key(0_u64))
    }

    /// The number of the active CA. Returns 1 if no CA has been recorded yet.
    pub fn present_number<T: ReadTables>(tables: &T) -> Result<u64, TablesError> {
        Ok(Self::read(tables)?.map_or(1, |authority| authority.number))
    }
}

impl Record for Authority {
    const TABLE: Table = Table::Authority;

    fn key(&self) -> Key {
        key(0_u64)
    }
}

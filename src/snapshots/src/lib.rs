//! The format of the snapshots of services' data. A snapshot is a stream of bytes, usually a tar
//! file, which is cut into chunks. Each chunk is compressed and encrypted, and becomes an object
//! that is named by its digest. Everything here blocks, unless it is `async`.
//!
//! - `objects`: a place that keeps objects, and the error for one that is lost
//! - `key`: the key of a volume, and the format of one object
//! - `stream`: writes and reads a stream of any length
//! - `wal`: the list of the pieces of PostgreSQL's write-ahead log
//! - `tree`: turns directories into a tar file, and back
//! - `in_store`: the objects in a server's content store
//! - `volume_store`: the objects of one volume on a server, with the destination to fall back on
//! - `parallel`: works on a few objects at once

pub mod in_store;
mod key;
mod objects;
pub mod parallel;
pub mod stream;
pub mod tree;
mod volume_store;
pub mod wal;

pub use self::{
    in_store::InStore,
    key::{DataKey, OBJECT_BYTES_MAX, PLAIN_BYTES_MAX},
    objects::{Objects, is_damage, lost},
    volume_store::{Fallback, SnapshotStore, VolumeStore},
};

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

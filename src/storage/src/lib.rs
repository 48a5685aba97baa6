//! The RocksDB databases of a server (log, state, events), with their encodings and checkpoints.
//! This crate does not depend on any consensus library.
//!
//! - `log`: the database `raft/`, with the log and the vote
//! - `state`: the database `state/`, with the entities and the log index up to which entries were
//!   applied
//! - `state_store`: the current generation of that database, which a snapshot replaces
//! - `events`: the database `events/`, with the event log
//! - `tx`, `view`: a transaction on state, and consistent reads of state
//! - `records`: how transactions and views read records from the database
//! - `reports`: fast decoding of the reports of a whole fleet
//! - `checkpoint`: snapshots of state as directories
//! - `dump`: tables as runs of records, for backups
//! - `codec`: the encoding of keys and values
//! - `rocks`, `open_database`: the RocksDB options that the databases share, and how a database is
//!   closed
//! - `files`, `error`: operations on files and directories, and errors that say how to recover
//! - `counting`: counts what a command reads and writes, for tests and benchmarks
//! - `planted_bug`: deliberate bugs that only a build for tests can switch on

pub mod checkpoint;
pub mod codec;
pub mod counting;
pub mod dump;
mod error;
pub mod events;
mod files;
pub mod log;
mod open_database;
mod planted_bug;
mod recent_writes;
mod records;
mod reports;
mod rocks;
pub mod state;
mod state_store;
mod tx;
mod view;

pub use error::StorageError;
pub use events::{EventStore, EventsError};
pub use files::size_of_dir;
pub use planted_bug::PlantedBug;
pub use state_store::StateStore;
pub use tx::StateTx;
pub use view::View;

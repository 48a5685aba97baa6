//! The RocksDB databases of a server (log, state, events), keys, codecs, checkpoints. Knows nothing
//! of how servers agree.
//!
//! - `log`: the database `raft/`: the log and the vote
//! - `state`: the database `state/`: entities, and the log index up to which entries were applied
//! - `events`: the database `events/`: what happened
//! - `tx`, `view`: a transaction on state, and consistent reads of it
//! - `records`: how both read records from the database; `reports`: the reports of a whole fleet
//! - `checkpoint`: snapshots of state as folders
//! - `dump`: tables as runs of records, for backups
//! - `codec`: keys and values as bytes
//! - `rocks`, `open_database`: what the databases share of RocksDB, and how they are closed
//! - `files`, `error`: files and folders, and errors with the way out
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
mod tx;
mod view;

pub use error::StorageError;
pub use events::{EventStore, EventsError};
pub use files::size_of_dir;
pub use planted_bug::PlantedBug;
pub use state::StateStore;
pub use tx::StateTx;
pub use view::View;

//! Consensus: openraft on top of `storage`, the Raft network between servers, and the node that
//! other crates use. No other crate depends on openraft.
//!
//! - `node`: the public handle, which proposes commands, reads state and subscribes to changes
//! - `options`, `status`, `stop_signal`, `error`: how the node is tuned, whether it leads, and why
//!   it stopped
//! - `proposer`: groups waiting commands into log entries
//! - `writes`, `progress`, `clocks`: get an entry into the log exactly once, whichever server
//!   leads, stamped with the majority's time
//! - `reads`: linearizable reads on any server
//! - `members`: changes of the membership, and transfers of the leadership
//! - `consensus`: the running instance of openraft, which the modules above share
//! - `folder`: opens the databases in the data directory
//! - `machine`: applies entries, takes and installs snapshots
//! - `feed`, `wake_limit`: applied changes for projections and actors, and how often these
//!   subscribers are woken
//! - `log_store`, `recent`, `log_size`: openraft's log storage, a cache of its newest entries, and
//!   its bound in bytes
//! - `messages`, `network`, `replica`, `elections`: Raft messages between servers, their sender,
//!   and their handlers
//! - `appends`: when a follower is sent commits, and which of its answers count
//! - `snapshot_files`, `event_backfill`: state and events for a server that was down for a long
//!   time
//! - `types`, `format`: openraft's type configuration, and the encodings on disk
//! - `survey`, `history`: ask the servers for their health, and for the hash of their event chain
//! - `threads`: dedicated threads for consensus
//! - `offline`: changes the data directory of a stopped node, for a restore or recovery
//! - `upgrade`: brings all servers from the state of version 0.2.0 to the same converted state
//! - `bulk`: fills a data directory with a long history, for benchmarks

mod appends;
pub mod bulk;
mod clocks;
mod consensus;
mod elections;
mod error;
mod event_backfill;
mod feed;
mod folder;
mod format;
mod history;
mod log_size;
mod log_store;
mod machine;
mod members;
mod messages;
mod network;
mod node;
pub mod offline;
mod options;
mod progress;
mod proposer;
mod reads;
mod recent;
mod replica;
mod snapshot_files;
mod status;
mod stop_signal;
mod survey;
mod threads;
mod types;
pub mod upgrade;
mod wake_limit;
mod writes;

#[cfg(test)]
mod tests;

pub use error::Error;
pub use feed::{ChangeFeed, FeedItem};
pub use folder::FOLDERS;
pub use members::{Member, Members, MembersChange, MembersError};
pub use node::Node;
pub use options::Options;
pub use status::{Leadership, Status};
pub use swell_storage::{EventStore, EventsError, PlantedBug, View};

//! Consensus: openraft over storage, the network between servers, and the node as everyone else
//! sees it. Nothing outside knows openraft.
//!
//! - `node`: the node as everyone else sees it: propose, read, follow
//! - `options`, `status`, `stop_signal`, `error`: how it is tuned, whether it leads, and why it
//!   stopped
//! - `proposer`: groups waiting commands into log entries
//! - `writes`, `progress`, `clocks`: gets an entry into the log once, whoever leads, with the time
//!   of the majority
//! - `reads`: linearizable reads on any server
//! - `members`: who takes part, and who leads
//! - `consensus`: the running instance of openraft, which those share
//! - `folder`: opens the databases
//! - `machine`: applies entries, takes and installs snapshots
//! - `feed`, `wake_limit`: applied changes, for projections and actors, and how often those are
//!   woken
//! - `log_store`, `recent`, `log_size`: openraft's log storage, its newest entries in memory, and
//!   its bound in bytes
//! - `messages`, `network`, `replica`, `elections`: Raft between servers, its sender, and who
//!   answers
//! - `appends`: when a follower hears of commits, and which answers count
//! - `snapshot_files`, `event_backfill`: state and events for a server that was away for long
//! - `types`, `format`: openraft with our types, and what is kept of it on disk
//! - `survey`, `history`: asks the servers how they are, and where their events end
//! - `threads`: threads that consensus shares with nobody
//! - `offline`: changes the folder of a node that does not run, for a restore or recovery
//! - `bulk`: fills a folder with a long history, for benchmarks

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

//! The servers, and the upkeep of their state.
//!
//! - `cluster`: the commands for the cluster as a whole
//! - `server`: which servers are members
//! - `upgrade`: the way to a new version
//! - `compatibility`: what machines of the previous version can run
//! - `restore`: what happens after a backup is restored
//! - `destination`: where backups and snapshots are copied to
//! - `detachment`: the deployments that a restored cluster leaves alone
//! - `lifecycle`: renaming and removing resources, and what they leave behind
//! - `archive`: moving old records out of state

pub mod archive;
pub mod cluster;
pub(crate) mod compatibility;
pub(crate) mod destination;
pub mod detachment;
pub mod lifecycle;
pub mod restore;
pub mod server;
pub mod upgrade;

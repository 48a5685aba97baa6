//! The destination: a directory or a bucket that receives all that is needed to bring a cluster and
//! its data back. Everything here blocks, and must run on a thread of the runtime, unless it is
//! `async`.
//!
//! - `place`, `directory`: the files of a bucket or of a directory
//! - `generation`: what one generation of the cluster writes there
//! - `access`: what every server does with the destination
//! - `keeper`: starts the leader's jobs when they are due, and reports how they go
//! - `session`: what those jobs share
//! - `volumes`: the jobs that copy snapshots, WAL and catalogs
//! - `cluster`, `machine`: the job that backs up the cluster, with the files of its machine
//! - `check`: the job that finds damage, and repairs it in both directions
//! - `sweep`: the jobs that delete
//! - `remains`: reads a destination with the recovery key alone, for a restore
//! - `extract`: writes plain files from it

mod access;
mod check;
mod cluster;
mod directory;
mod extract;
mod generation;
mod keeper;
mod machine;
mod place;
mod remains;
mod session;
mod sweep;
#[cfg(test)]
mod tests;
mod volumes;

pub use self::{
    access::DestinationAccess,
    extract::Extracted,
    keeper::Keeper,
    machine::{MachineFiles, SavedFile},
    place::Address,
    remains::{Remains, StoredBackup},
};

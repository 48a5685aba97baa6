//! Clones: sealed copies of an application on one target, with data from snapshots. One mechanism
//! rehearses migrations, tests backups, and lets a person open the data of an earlier moment.
//!
//! A clone changes nothing that a deployment runs, so it has no place in the order of precedence,
//! and nothing waits for it but the deploy that it rehearses. It runs only while its record exists,
//! and the record goes when it expires or has lost its purpose.
//!
//! - `apply`: the commands, and the steps that follow from the state
//! - `rehearsal`: when a deploy is rehearsed, and the clone for that
//! - `verdict`: the plan that follows from what a rehearsal found
//! - `backups`: when a backup is tested, and the clone for that
//! - `sources`: gets the snapshots that a clone waits for
//! - `record`: creates a clone, and chooses its target
//! - `orders`: what an agent needs to run a clone

pub(crate) mod apply;
mod backups;
mod orders;
mod record;
pub(crate) mod rehearsal;
mod sources;
mod verdict;

pub use self::{
    orders::{orders_for, secrets_for, volume_orders},
    verdict::{HOLD_REQUESTS_MAX, HOLD_TIME_MAX},
};

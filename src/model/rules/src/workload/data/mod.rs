//! Keeps the data of services: takes snapshots of volumes, expires them, and drives the restores
//! and moves that put a snapshot in the place of the data. Agents do the work, one job at a time.
//!
//! - `apply`: the commands of people and of the leader
//! - `reports`: what agents say about their jobs and about the WAL
//! - `advance`: the steps that follow from the state, and the order in which they are taken
//! - `guard`: the snapshots that a deploy waits for
//! - `comparison`: what a migration did to the data
//! - `clones`: sealed copies, for rehearsals, for tests of backups, and for people
//! - `transfer`: the stages of a restore or a move
//! - `plan`: which snapshot a restore uses, and what it gives up
//! - `halt`: keeps deployments stopped while their data is replaced
//! - `schedule`, `retention`: when snapshots are taken, and which are kept
//! - `jobs`: begins jobs, and says what an agent needs for them
//! - `volumes`: which volumes a deployment has

pub(crate) mod advance;
pub(crate) mod apply;
pub mod clones;
mod comparison;
pub(crate) mod guard;
mod halt;
mod jobs;
mod plan;
mod reports;
mod retention;
mod schedule;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used)]
pub(crate) mod testing;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod transfer;
mod volumes;

pub use self::{
    jobs::{orders_for, secrets_for},
    plan::{RestorePlan, plan_restore},
    volumes::volumes_for,
};
pub(crate) use self::{
    schedule::is_overdue,
    transfer::is_possible as may_transfer,
    volumes::{INSTANCES_MAX, crowded_service, relocate},
};

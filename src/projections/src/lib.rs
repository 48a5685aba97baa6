//! In-memory projections of replicated state. Each holds what one kind of reader needs. It is built
//! once with `from_tables` and kept current with `update`, whose cost is proportional to the
//! change. Projections are pure data structures, and do not depend on Raft, actors or connections.
//!
//! - `assignments`: what each target should run
//! - `distribution`: which artifacts each target fetches, and from whom
//! - `observations`: hashes of each target's reports
//! - `presence`: which agents are connected
//! - `routes`: the instances of every service that takes traffic, and which of them each gateway
//!   has
//! - `open_rollouts`: the rollouts that have not ended, with their inputs
//! - `flags`, `tasks`: the feature flags and the open task runs that each target is sent
//! - `volumes`: the volumes for which each target has something to do
//! - `addresses`, `target_addresses`: the names that each target is sent, and where all targets are
//! - `targets`: targets by name and by address
//! - `build_queue`: queued builds, and the running attempts of runners and pipelines
//! - `moved_refs`: the refs of hosted repositories that moved recently
//! - `event_tail`: the newest events, for streams

pub mod addresses;
pub mod assignments;
pub mod build_queue;
pub mod distribution;
pub mod event_tail;
pub mod flags;
pub mod moved_refs;
pub mod observations;
pub mod open_rollouts;
pub mod presence;
pub mod routes;
mod target_addresses;
pub mod targets;
pub mod tasks;
pub mod volumes;

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

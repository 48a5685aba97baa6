//! Projections of replicated state: each holds what one kind of reader needs, built once with
//! `from_tables` and kept up to date with `update`, whose cost follows what changed. Pure
//! structures: they know nothing of Raft, actors or connections.
//!
//! - `assignments`: what each target should run
//! - `distribution`: which artifacts each target fetches, and from whom
//! - `observations`: what is known of each target's reports
//! - `presence`: which agents are connected
//! - `routes`: instances of every service that takes traffic, and what each gateway holds of them
//! - `open_rollouts`: rollouts at work, by pipeline and by target
//! - `flags`, `tasks`: the feature flags and the open runs of tasks that each target is sent
//! - `targets`: targets by name and by address
//! - `build_queue`: queued builds, and what runners and pipelines have at work
//! - `moved_refs`: refs of hosted repositories that moved lately
//! - `event_tail`: the newest events, for streams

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
pub mod targets;
pub mod tasks;

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

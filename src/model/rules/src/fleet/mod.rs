//! The fleet: targets, environments and the reports of agents.

pub(crate) mod apply;
mod drains;
pub(crate) mod environment_apply;
mod environment_changes;
mod instance_events;
mod join_apply;
pub mod map;
mod removed;
mod returning;
pub(crate) mod runner_apply;
mod target_steps;

pub use self::returning::ReturningAgent;

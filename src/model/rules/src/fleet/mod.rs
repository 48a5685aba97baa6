//! The fleet: targets, environments and the reports of agents.
//!
//! - `apply`: targets that leave or are cordoned, the presence of agents, and their reports
//! - `join_apply`: the join of a target
//! - `removed`: keeping a removed target out until a person admits it
//! - `returning`: when the reports of a reconnected agent can be trusted
//! - `drains`: drains and changes of labels, which take instances off a target
//! - `target_steps`: what the commands on targets share
//! - `instance_events`: events about instances that failed, were restarted or recovered
//! - `interruptions`: the reboots, restarts and memory kills that a diagnosis needs to know
//! - `environment_apply`: creating, editing and freezing environments, and clearing quarantines
//! - `environment_changes`: changing members, undeploying, and renaming or removing environments
//! - `runner_apply`: the commands on runners
//! - `map`: the whole fleet, with one byte for each target

pub(crate) mod apply;
mod drains;
pub(crate) mod environment_apply;
mod environment_changes;
mod instance_events;
mod interruptions;
mod join_apply;
pub mod map;
mod removed;
mod returning;
pub(crate) mod runner_apply;
mod target_steps;

pub use self::returning::ReturningAgent;

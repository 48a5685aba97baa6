//! Builds those responses of the API that read state or ask a rule. Their types are in the crate
//! `api`, which clients share. A view decides nothing.

pub mod accessory;
pub mod build;
pub mod build_reason;
mod calls;
pub mod condition;
pub mod data;
pub mod detachment;
mod diagnosis;
pub mod distribution;
pub mod domain;
pub mod fleet;
pub mod health;
pub mod history;
pub mod map;
pub mod members;
pub mod placement;
pub mod plan;
mod plan_traffic;
mod rehearsal;
pub mod review;
pub mod rollout;
pub mod secret;
pub mod services;
pub mod skipped_push;
pub mod targets;
pub mod task;
pub mod team;
mod tests;
pub mod wait;
mod watch;
pub mod why;

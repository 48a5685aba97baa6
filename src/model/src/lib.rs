//! Entities, commands, events and the rules of Groundswell. The crate is pure: it has no I/O, no
//! clock and no randomness. Time and ids arrive inside commands.
//!
//! Each entity has a module with its state, its part of `apply` and the decisions about it:
//! - `build`, `rollout`, `fleet`, `image`, `pipeline`, `release`, `repository`, `routing`,
//!   `secret`, `server`, `token`, `identity`
//! - `placement`: the targets on which each service runs, and where its data is
//! - `task`: commands of a release that run once
//! - `protection`: the requirements of a protected environment
//! - `flag`: feature flags
//! - `trigger`: forges, their webhook deliveries, and pipelines that follow an external repository
//! - `health`: the current health of a deployment, from the last reports of its targets
//! - `failing_requests`: whether a deployment fails its users, and what would help
//! - `condition`: the one list of what is wrong now
//! - `distribution`: how an artifact reaches thousands of targets
//! - `pipeline_file`: the sections and keys of `swell.toml`
//!
//! These modules are shared by all entities:
//! - `ids`, `units`, `digest`, `principal`: basic value types
//! - `command`, `apply`, `rejection`, `event`, `change`, `tables`: how state is changed and read
//! - `check`: safety checks that the simulation can disable
//! - `lifecycle`: the dependents of a resource that is changed, renamed or removed, and the cleanup
//!   afterward
//! - `archive`: records that move out of state some time after they end
//! - `backup`: the content that a backup holds, and the record of backups
//! - `restore`: the deployments that a restored cluster leaves alone
//! - `upgrade`: the conversion of the state of version 0.1.0
//! - `scrub`: masking secrets in output
//! - `notification`: the events that people are alerted to
//! - `cluster`, `clock`, `actor_failure`: records of the cluster as a whole
//! - `interfaces`, `wire`, `service_logs`: traits between crates, and messages between processes

pub mod actor_failure;
pub mod apply;
pub mod archive;
pub mod backup;
pub mod build;
pub mod certificate;
pub mod change;
mod check;
pub mod clock;
pub mod cluster;
pub mod command;
pub mod condition;
pub mod content;
pub mod digest;
pub mod distribution;
pub mod event;
mod event_kind;
mod event_seq;
pub mod failing_requests;
pub mod flag;
pub mod fleet;
pub mod health;
pub mod identity;
pub mod ids;
pub mod image;
pub mod interfaces;
pub mod lifecycle;
pub mod notification;
pub mod pipeline;
pub mod pipeline_file;
pub mod placement;
pub mod principal;
pub mod protection;
pub mod rejection;
pub mod release;
pub mod repository;
pub mod restore;
pub mod rollout;
pub mod routing;
pub mod scrub;
pub mod secret;
pub mod server;
pub mod service_logs;
mod subject;
pub mod tables;
pub mod task;
pub mod token;
pub mod trigger;
pub mod units;
pub mod upgrade;
pub mod wire;

#[cfg(test)]
#[cfg(feature = "simulation")]
mod simulation;
#[cfg(test)]
mod tests;

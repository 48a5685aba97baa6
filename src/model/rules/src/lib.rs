//! The rules of Groundswell: they apply commands, and decide what the cluster does next. Only
//! servers run them. They are pure, and time and ids arrive inside commands.
//!
//! `apply` is the entry point for commands. It asks `authorization`, and hands each command to the
//! module of its entity, with a `context`. In such a module, `apply` changes state, and `decide`
//! returns the next command.
//!
//! From a push to its users:
//! - `source`: pipelines and repositories, and which commits are built
//! - `build`: builds, their queue and their caches
//! - `artifact`: releases and images, and how they reach the targets
//! - `rollout`: moving an environment to a release, wave by wave
//! - `workload`: what runs where, with its tasks, accessories, secrets and flags
//! - `network`: gateways, routes, domains and the names of services
//! - `monitoring`: health, conditions and notifications
//!
//! What that path stands on:
//! - `fleet`: targets, environments and the reports of agents
//! - `authentication`: who is asking
//! - `authorization`: whether it is allowed
//! - `control_plane`: servers, upgrades, restores and the archive
//!
//! Subjects may use each other, but the modules in them never form a circle (ADR 97).

pub mod apply;
pub mod artifact;
pub mod authentication;
pub mod authorization;
pub mod build;
pub mod context;
pub mod control_plane;
pub mod fleet;
pub mod monitoring;
pub mod network;
pub mod rollout;
pub mod source;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod workload;

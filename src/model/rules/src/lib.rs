//! The rules of Groundswell: they apply commands, and decide what the cluster does next. Only
//! servers run them. They are pure, and time and ids arrive inside commands.
//!
//! `apply` is the entry point for commands. It asks `authorization`, and hands each command to the
//! module of its subject, with a `context`. In such a module, `apply` changes state, and `decide`
//! returns the next command.
//!
//! The modules do not import each other in a circle. What several subjects need has a module of its
//! own below them:
//! - `access`, `policy`: who may do what, and what may enter a protected environment
//! - `ownership`, `promql`: what a team owns and may use, and which series its gates may read
//! - `trust`, `sharing`, `weakening`: whose caches and which neighbors a protected environment
//!   accepts, and what makes its protection weaker
//! - `compatibility`: releases that machines of the previous version cannot take
//! - `copies`: releases with the same content
//! - `accessory`: how accessories differ from their definitions, and when a deploy waits for them
//! - `assignment`: what each target should run
//! - `precedence`, `availability`: which activity of a deployment may go on, and which of its
//!   targets count as unavailable
//! - `branches`, `push`: the refs of a pipeline, and which pushes are built
//! - `data_at_risk`: the database files that instances would lose, and what is refused for them
//! - `detachment`: the deployments that a restored cluster leaves alone
//! - `fence`: keeps users away from the old copy of data that has moved
//! - `instances`, `port_leases`, `labels`: the addresses, ports and labels of targets
//! - `names`: what the services of a deployment can call by name
//! - `remedy`: the command that a remedy stands for
//! - `health`, `failing_requests`: how a deployment is doing now

pub mod access;
pub mod accessory;
pub mod apply;
pub mod archive;
pub mod assignment;
pub mod authorization;
pub mod availability;
mod branches;
pub mod build;
pub mod certificate;
pub mod cluster;
mod compatibility;
pub mod condition;
pub mod context;
mod copies;
pub mod data_at_risk;
pub mod detachment;
pub mod distribution;
pub mod domain;
pub mod failing_requests;
mod fence;
pub mod flag;
pub mod fleet;
mod gateway;
pub mod health;
pub mod identity;
pub mod image;
pub mod instances;
mod labels;
pub mod lifecycle;
pub mod names;
pub mod notification;
pub mod ownership;
mod person;
pub mod pipeline;
pub mod placement;
pub mod policy;
pub mod port_leases;
mod precedence;
mod promql;
pub mod protection;
pub mod push;
pub mod reconcile;
pub mod release;
pub mod remedy;
pub mod repository;
pub mod restore;
pub mod rise;
pub mod rollout;
pub mod routing;
pub mod secret;
pub mod server;
pub mod sharing;
pub mod tags;
pub mod task;
pub mod team;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod token;
pub mod trigger;
mod trust;
pub mod upgrade;
mod weakening;

//! Which remedies a stuck deployment has, and what following a remedy does.
//!
//! - `deployment`: the entry points, and the order in which causes are looked for
//! - `waits`, `running`, `starting`: open rollouts, deployments with a stable release, and the rest
//! - `targets`: what those share about targets and data
//! - `action`: the command that carries out a remedy

mod action;
mod deployment;
mod running;
mod starting;
mod targets;
mod waits;

pub use self::{
    action::action,
    deployment::{for_cause, for_deployment, for_health, for_wait},
};

//! Accessories: databases and caches that are deployed apart from their application.
//!
//! The accessory `db` of `shop` is an ordinary deployment under the name `shop+db`. So no other
//! rule has to leave it alone, and placement, health, tasks and restores apply to it as they are.
//! This module only reads state. `rollout::apply::accessories` creates the releases and rollouts.
//!
//! - `status`: how the running accessories differ from the application's file
//! - `readiness`: what a deploy of the application needs from them
//! - `refusals`: commands that they do not take, and starts that would lose sight of data

pub(crate) mod readiness;
pub(crate) mod refusals;
mod status;
#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use self::status::{AccessoryStatus, Changes, Standing, compare, statuses};
pub(crate) use self::status::{awaits_owner, defining_release, deployment_of, standing};

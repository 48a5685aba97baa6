//! The placement of a deployment: on which targets each service runs, and how many times on each.
//! Desired states, health, rollouts, drains, tasks, logs and secrets all read this one placement.
//!
//! - `pool`, `assigned`: what the rules read
//! - `decide`, with `spread` and `bind`: where instances should run
//! - `update`, `apply`, `moves`: the commands that change a placement
//! - `departures`: when a target that leaves may stop its instances
//! - `outage`, `preview`: what a change would do to running services
//! - `rollouts`, `restored`: what rollouts and restores ask of a placement

pub(crate) mod apply;
mod assigned;
mod bind;
mod decide;
pub(crate) mod departures;
pub(crate) mod moves;
pub(crate) mod outage;
mod pool;
mod preview;
mod restored;
pub(crate) mod rollouts;
mod running;
mod spread;
#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
pub(crate) mod update;

pub use self::{
    assigned::{AssignedInstances, AssignedService, CountChange},
    preview::{ReleaseChange, release_changes},
    restored::{DataConflict, data_conflicts, data_targets, matches_reports},
};
pub(crate) use self::{
    decide::{due_moves, live_services, place},
    restored::{after_undeploy, homes, is_data_kept},
    running::running,
};

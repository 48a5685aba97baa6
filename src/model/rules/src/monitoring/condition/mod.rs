//! Conditions: the one list of what is wrong now. `swell status`, `swell doctor`, the dashboard,
//! notifications and a metric all show it.
//!
//! Any server finds most conditions in its state, at once. The leader adds those that only it can
//! observe, and records each condition that lasts. Recording appends the events that notify.
//!
//! - `finding`: a condition with its typed cause, which `swell_views::condition` puts into words
//! - `of_deployments`, `of_data`, `of_cluster`: the rules that find conditions
//! - `notices`: failed builds and rollouts, which are listed but not recorded
//! - `tracker`: decides when a condition is recorded, and when it has ended
//! - `apply`: records conditions, and appends their events

pub(crate) mod apply;
mod finding;
pub mod notices;
mod of_cluster;
mod of_data;
mod of_deployments;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod tracker;

pub use self::{
    finding::{Cause, DataProblem, Describe, Finding},
    of_cluster::{LeaderObservations, find_in_state, find_observed},
    tracker::ConditionTracker,
};

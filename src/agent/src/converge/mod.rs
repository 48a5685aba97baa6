//! Converges each deployment on its desired state, by taking the steps that `decide` chooses.
//!
//! - `pipeline`: takes the steps of one deployment, one after the other
//! - `switch`: this target's part of a switch
//! - `steps`: the effects of each step on the disk and on processes
//! - `start`: the steps that start instances
//! - `recover`: resumes a deployment after a restart, and cleans up one that has left
//! - `parking`: keeps the releases of a deployment that has left, while its data is here
//! - `output`: saves the output of an instance before its shim is removed
//! - `disk`: helpers for file system work
//! - `failed_steps`: retries and reports failed steps
//! - `failing_probes`: reports slow instances, and stops hung ones
//! - `running`: derives a desired state from the instances that run

mod disk;
mod failed_steps;
pub(crate) mod failing_probes;
pub(crate) mod output;
pub(crate) mod parking;
pub(crate) mod pipeline;
mod probe_hosts;
pub(crate) mod recover;
pub(crate) mod running;
mod start;
mod steps;
mod switch;

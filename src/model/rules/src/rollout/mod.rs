//! Rollouts: moving an environment to a release, wave by wave.

pub(crate) mod apply;
mod bakes;
pub mod blame;
pub(crate) mod budget;
pub(crate) mod canary;
pub mod checks;
pub mod decide;
pub(crate) mod healing;
pub mod placement;
pub mod plan;
pub mod planning;
pub mod processes;
mod quarantine;
mod regions;
pub(crate) mod restart_steps;
mod shared_failure;
mod stage_clock;
mod warm;
pub mod watch;

pub use self::{
    apply::reconfigure::reconfigurable,
    stage_clock::{Stage, StageClock},
};
pub mod way_back;

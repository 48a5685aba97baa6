//! Rollouts: moving an environment to a release, wave by wave.
//!
//! - `planning`, `plan`: reading the state for a plan, and computing its waves and limits
//! - `decide`: the next step of a rollout, or what it waits for
//! - `apply`: the commands on rollouts, which enforce the invariants
//! - `canary`: another canary, when the first wave's targets have left
//! - `regions`: keeping a rollout out of an unhealthy region
//! - `bakes`, `stage_clock`: how long a stage is to be watched, and how long it has been
//! - `checks`: the verdicts of traffic analysis, HTTP gates and Prometheus gates
//! - `processes`: comparing the processes of two releases
//! - `shared_failure`: failures that the old release has too
//! - `migration`: what a rollout's migration did, and the snapshots before it
//! - `switch`: stopping the old release before a migration that it would not survive
//! - `repeat`: how often a disturbed step begins again
//! - `blame`: whether the release or its machines are at fault
//! - `watch`: comparing with the time before the rollout, and testing a release by withdrawal
//! - `warm`, `recall`: whether the old release could take over, or be started again
//! - `way_back`, `quarantine`: the last release that worked, and when a quarantine gives way
//! - `budget`: the unavailable targets that restarts and stragglers share
//! - `restart_steps`, `healing`: restarts in batches, and restarts of hung instances
//! - `past_release`: the release that an environment ran at a past time

pub(crate) mod apply;
mod bakes;
pub mod blame;
pub(crate) mod budget;
pub(crate) mod canary;
pub mod checks;
pub mod decide;
pub(crate) mod healing;
pub mod migration;
pub mod past_release;
pub mod plan;
pub mod planning;
pub mod processes;
mod quarantine;
mod recall;
mod regions;
mod repeat;
pub(crate) mod restart_steps;
mod shared_failure;
mod stage_clock;
pub mod switch;
mod warm;
pub mod watch;
pub mod way_back;

pub use self::{
    apply::{passwords::check_password_change, reconfigure::reconfigurable},
    stage_clock::{Stage, StageClock},
    warm::outdated_targets,
};

//! Actors that queue, schedule and watch builds, and the sessions of runners.

pub mod build;
pub mod commit_statuses;
pub mod cron;
pub mod runner_liveness;
pub mod runner_sessions;
pub mod scheduler;

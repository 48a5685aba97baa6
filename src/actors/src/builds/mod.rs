//! Actors that queue, schedule and watch builds.

pub mod build;
pub mod commit_statuses;
pub mod cron;
pub mod scheduler;

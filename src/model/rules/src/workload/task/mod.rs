//! Tasks: commands of a release that run once, on one target. Migrations, smoke tests, command
//! gates, scheduled jobs and `swell run` are all a `TaskRun`.
//!
//! - `apply`: how runs change. A run is committed as started before its process starts
//!   (invariant 13)
//! - `decide`: which target gets a run, and when its outcome counts as unknown
//! - `jobs`: whether a detached deployment runs its scheduled jobs
//! - `outcomes`: on which release a scheduled job last worked, and whether it has failed since
//! - `lifecycle`: how rollouts, undeploys and removals affect runs

pub(crate) mod apply;
pub mod decide;
mod jobs;
pub(crate) mod lifecycle;
mod outcomes;
pub mod spec;
#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use apply::may_have_forgotten;
pub use jobs::release_of_jobs;

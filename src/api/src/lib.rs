//! The resources of the API. The server makes them here from the records of state, with sentences
//! made of typed reasons, and the command line reads the same types, so that the two and the
//! dashboard cannot disagree. Knows nothing of HTTP.
//!
//! Ids are strings, times are milliseconds since 1970-01-01T00:00:00Z, durations end in `_ms`,
//! sizes in `_bytes`, and waves count from 1.

pub mod analysis;
pub mod build;
pub mod build_reason;
pub mod cache;
pub mod certificate;
pub mod cluster;
pub mod distribution;
pub mod egress;
pub mod event;
pub mod evidence;
pub mod failure;
pub mod fleet;
pub mod health;
pub mod judgment;
pub mod lifecycle;
pub mod log;
pub mod map;
pub mod members;
mod next_step;
pub mod overview;
pub mod page;
pub mod pipeline;
pub mod placement;
pub mod plan;
mod plan_traffic;
pub mod protection;
pub mod reason;
pub mod release;
pub mod rollout;
pub mod scheduling;
pub mod secret;
pub mod skipped_push;
pub mod source_access;
mod summary;
pub mod targets;
pub mod task;
pub mod test_results;
pub mod token;
pub mod traffic;
pub mod wait;
pub mod why;

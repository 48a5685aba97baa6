//! The API's resources, computed here once so that command line and dashboard cannot disagree. Ids are strings, times are
//! milliseconds since 1970-01-01T00:00:00Z, durations end in `_ms`, sizes in `_bytes`, waves count from 1.

pub mod build;
pub mod build_reason;
mod cache;
mod egress;
pub mod event;
pub mod failure;
pub mod fleet;
pub mod health;
pub mod judgment;
pub mod lifecycle;
pub mod members;
pub mod pipeline;
pub mod plan;
mod plan_traffic;
pub mod reason;
pub mod release;
pub mod rollout;
pub mod scheduling;
pub mod secret;
pub mod skipped_push;
pub mod source_access;
pub mod targets;
pub mod test_results;
pub mod traffic;

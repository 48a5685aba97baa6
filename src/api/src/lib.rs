//! The resources of the API. The server builds these types from the records in its state, and turns
//! typed reasons into sentences here. The command line parses the same types, so the server, the
//! command line and the dashboard cannot disagree. This crate does not depend on HTTP.
//!
//! Ids are strings. Times are milliseconds since 1970-01-01T00:00:00Z. The names of durations end
//! in `_ms`, and those of sizes in `_bytes`. Waves count from 1.

pub mod analysis;
pub mod build;
pub mod build_reason;
pub mod cache;
pub mod certificate;
pub mod cluster;
pub mod condition;
pub mod detachment;
pub mod distribution;
pub mod egress;
pub mod event;
pub mod evidence;
pub mod failure;
pub mod fleet;
pub mod fleet_requests;
pub mod forge;
pub mod health;
pub mod judgment;
pub mod lifecycle;
pub mod log;
pub mod map;
pub mod members;
mod next_step;
pub mod open;
pub mod overview;
pub mod page;
pub mod pipeline;
pub mod placement;
pub mod plan;
mod plan_traffic;
pub mod problem;
pub mod protection;
pub mod reason;
pub mod release;
pub mod request;
pub mod rollout;
pub mod rollout_requests;
pub mod scheduling;
pub mod secret;
pub mod services;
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

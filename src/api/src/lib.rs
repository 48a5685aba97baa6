//! The requests and responses of the API, and the sentences for typed reasons. Servers and clients
//! share these types, so they cannot disagree. This crate knows neither HTTP nor the rules. The
//! crate `views` builds the responses that need a rule.
//!
//! Ids are strings. Times are milliseconds since 1970-01-01T00:00:00Z. The names of durations end
//! in `_ms`, and those of sizes in `_bytes`. Waves count from 1.

pub mod access;
pub mod build;
pub mod cluster;
pub mod data;
pub mod event;
pub mod fleet;
pub mod open;
pub mod page;
pub mod pipeline;
pub mod problem;
pub mod processes;
pub mod progress;
pub mod reason;
pub mod remedy;
pub mod request;
pub mod rollout;
mod tolerant;
pub mod traffic;

//! The resources of the API. The server builds these types from the records in its state, and turns
//! typed reasons into sentences here. The command line parses the same types, so the server, the
//! command line and the dashboard cannot disagree. This crate does not depend on HTTP.
//!
//! Ids are strings. Times are milliseconds since 1970-01-01T00:00:00Z. The names of durations end
//! in `_ms`, and those of sizes in `_bytes`. Waves count from 1.

pub mod access;
pub mod build;
pub mod cluster;
pub mod event;
pub mod fleet;
pub mod open;
pub mod page;
pub mod pipeline;
pub mod problem;
pub mod reason;
pub mod request;
pub mod rollout;
pub mod traffic;

//! Simulated clients of a Groundswell server, by the tens of thousands in one process: agents with
//! simulated instances, gateways, runners, and watchers of events. The connections and the messages
//! are real. Benchmarks use this library, and `swell-loadgen` runs it by hand.
//!
//! The crate must not depend on a server's internals. It sees only what an agent, a gateway or a
//! user sees.

pub mod api;
pub mod clients;
pub mod connect;
pub mod counters;
mod error;
pub mod fleet;
pub mod gateway;
pub mod runner;
pub mod session;
pub mod target;
pub mod watcher;

pub use error::Error;

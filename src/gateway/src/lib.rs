//! A reverse proxy for HTTP/1.1, HTTP/2 and upgrades that routes by a table of its own. Must not
//! know how tables are derived, nor need a server to keep serving.
//!
//! The life of a request: `listen`, `front`, `workers` and `activity` (connection, TLS and thread)
//! → `proxy` (service, attempts) → `visitor` and `trial` (user and arm) → `pools`, `balance` and
//! `endpoint` (instance) → `outgoing`, `headers` and `body` (what is passed on) → `upstream`
//! (connection to the instance) → `response_body` or `upgrade` (the answer, or a tunnel) → `tally`
//! (outcome).
//!
//! Beside it: `table` (the routes, swapped as a whole, in maps of `shared_map`), `retry`, `measure`
//! (counts), `metrics` (their names), `admin` (endpoints for probes and people), `hosts` (what is
//! served), `session` (updates of the table, and reports) and `table_file` (the table on disk).
//! Also `certificates` (those of HTTPS), `access_log`, `conditional` (`If-Modified-Since`) and
//! `closing` (answers that come before the end of a request).

mod access_log;
mod activity;
mod admin;
mod balance;
mod body;
mod certificates;
mod closing;
mod conditional;
mod config;
mod endpoint;
mod front;
mod headers;
mod hosts;
mod listen;
mod measure;
mod metrics;
mod outgoing;
mod pools;
mod problem;
mod proxy;
mod response_body;
mod retry;
mod session;
mod shared_map;
mod table;
mod table_file;
mod tally;
mod trial;
mod upgrade;
mod upstream;
mod visitor;
mod workers;

pub use config::{GatewayConfig, Limits, Listener};
pub use listen::{Gateway, GatewayError};
pub use metrics::METRICS;
pub use swell_system::metrics::Metric;
pub use table::TableHandle;

#[cfg(test)]
mod tests;

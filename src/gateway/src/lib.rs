//! A reverse proxy for HTTP/1.1, HTTP/2 and upgrades that routes by a table of its own.
//! Must not know how tables are derived, nor need a server to keep serving.
//!
//! The life of a request: `listen` and `activity` (connection) → `proxy` (service, instance, attempts) → `headers` and `body` (what is
//! passed on) → `upgrade` (tunnels). Beside it: `table` (the routes, swapped as a whole, in maps of `shared_map`), `balance`
//! and `endpoint` (choice of an instance), `retry`, `measure` (counts), `admin` (endpoints for probes and people),
//! `hosts` (what is served), `session` (updates of the table) and `table_file` (the table on disk).

mod activity;
mod admin;
mod balance;
mod body;
mod config;
mod endpoint;
mod headers;
mod hosts;
mod listen;
mod measure;
mod problem;
mod proxy;
mod retry;
mod session;
mod shared_map;
mod table;
mod table_file;
mod upgrade;

pub use config::{GatewayConfig, Limits, Listener};
pub use listen::{Gateway, GatewayError};
pub use table::TableHandle;

#[cfg(test)]
mod tests;

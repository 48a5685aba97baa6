//! A reverse proxy for HTTP/1.1, HTTP/2 and upgrades that routes by its own copy of a routing
//! table. It must not depend on how tables are derived, and must keep serving without a server.
//!
//! A request passes through the modules in this order:
//!
//! 1. `listen`, `front`, `workers`, `activity`: the connection, its TLS and its thread
//! 2. `proxy`: the service and the attempts
//! 3. `visitor`, `trial`: the user and the arm
//! 4. `pools`, `balance`, `endpoint`: the instance
//! 5. `outgoing`, `headers`, `body`: the forwarded request
//! 6. `upstream`: the connection to the instance
//! 7. `response_body` or `upgrade`: the response, or a tunnel
//! 8. `tally`: the outcome
//!
//! The other modules support them:
//!
//! - `table`, `shared_map`, `table_file`: the routes, which are swapped atomically and saved on
//!   disk
//! - `session`: receives table updates from a server, and sends reports
//! - `hosts`, `certificates`: the hosts that are served, and their HTTPS certificates
//! - `retry`: the rules and the budget for retries
//! - `measure`, `metrics`, `access_log`: request counts, the names of their metrics, and the log
//! - `admin`: endpoints for probes and operators
//! - `conditional`: `If-Modified-Since`
//! - `closing`: responses that are sent before the request has ended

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

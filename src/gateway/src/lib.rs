//! A reverse proxy for HTTP/1.1, HTTP/2 and upgrades that routes by its own copy of a routing
//! table. It must not depend on how tables are derived, and must keep serving without a server.
//!
//! To follow a request, read `proxy/path.rs`. The modules form layers, and each one imports only
//! those below it in this list:
//!
//! - `server`: listeners, threads, client connections and admin endpoints
//! - `proxy`: the stages that each request passes through
//! - `session`: receives routes from a server, and sends reports
//! - `certificates`: the certificates for HTTPS
//! - `routes`: the routing table, in memory and on disk
//! - `recording`: the requests that are kept for rehearsals
//! - `transport`: connections to instances, response bodies and tunnels
//! - `split`: the release that a user gets, and the outcomes for the judge
//! - `instances`: load balancing, fair shares, ejection and the rules for retries
//! - `protocol`: header fields, request bodies and closing
//! - `capacity`: fair budgets for connections, streams and buffers
//! - `telemetry`: counts, metrics and the access log
//! - `config`, `clock`: settings and time

mod capacity;
mod certificates;
mod clock;
mod config;
mod instances;
mod protocol;
mod proxy;
mod recording;
mod routes;
mod server;
mod session;
mod split;
mod telemetry;
mod transport;

pub use config::{GatewayConfig, Limits, Listener};
pub use routes::table::TableHandle;
pub use server::{error::GatewayError, gateway::Gateway};
pub use swell_system::metrics::Metric;
pub use telemetry::metrics::METRICS;

#[cfg(test)]
mod tests;

//! The endpoints of a server: REST, event streams, sessions of agents and gateways, git. Handlers propose commands and read state. They
//! know nothing of the actors that act on what was applied.
//!
//! - `endpoints`: the table of endpoints, each with the role that it takes and its handler
//! - `routes`: router, access rules and OpenAPI document, made from that table
//! - `constraints`: patterns, bounds and links in that document
//! - `resources`: the handlers, a file for each kind of resource
//! - `app`: the state that handlers share
//! - `consistency`: catches up with the leader before a read
//! - `input`, `page`, `problem`: what requests are parsed into, lists with cursors, errors
//! - `access`, `access_rules`, `authentication`, `caller`: who sends a request, and whether they may
//! - `browser`, `dashboard_files`: sessions of browsers, and the files of the dashboard
//! - `admission`: holds the hello of an agent or gateway to its token
//! - `peer`, `token_uses`, `denials`: connections that end with their token, and the record of refused requests
//! - `connections`, `request_classes`: limits of connections, and of requests by what they are for
//! - `quotas`, `framing`: limits of each sender, and of the form of requests
//! - `event_reads`, `event_pages`, `event_stream`, `shared_event_tail`: pages and live streams of events
//! - `log_relay`, `log_merge`: asks agents for the output of services, and merges it by time
//! - `archive`: reads what left state
//! - `waits`: what builds and rollouts wait for
//! - `summaries`, `memo`: expensive answers that all who ask share
//! - `meters`, `metrics`, `metrics_text`: what this server measures of itself, and metrics for Prometheus
//! - `secrets`: sealing and opening secrets
//! - `serve`, `tls`: the API on a socket, and its certificates
//! - `server_list`: the addresses of the servers, which machines learn in their sessions
//! - `session_socket`: the WebSocket of a session

mod app;
mod auth;
mod constraints;
mod dashboard_files;
mod endpoints;
mod input;
mod limits;
mod meters;
mod metrics;
mod metrics_text;
mod problem;
mod reads;
mod resources;
mod routes;
mod secrets;
mod serve;
mod streams;
mod tls;

pub use app::{Api, Options};
pub use auth::access_rules::{Needs, Rule};
pub use auth::denials;
pub use limits::quotas::Quota;
pub use limits::request_classes::{Limits, Machine, RequestClass};

pub use routes::{openapi, router, rules};
pub use secrets::Secrets;
pub use serve::serve;
pub use swell_api::event::event_json;
pub use tls::{ApiTls, CertificateError, CertificateFiles, GivenCertificate};

use app::App;

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

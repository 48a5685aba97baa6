//! The HTTP clients with which a server reaches other systems. Knows nothing of when they are called, or of the API.
//!
//! All of them follow one rule for proxies and certificates:
//!
//! - Requests go directly to their address. Only a forge's https API is reached through `https_proxy`, as git reaches that forge.
//!   Plain HTTP never goes through a proxy, which would see the credentials.
//! - https is verified by the system's authorities, or by those in `SSL_CERT_FILE`. Where a setting names a `ca_file`, only that file counts.
//! - No redirect is followed, and every request has a timeout.
//!
//! The modules:
//!
//! - `client`: builds every client by that rule
//! - `commit_statuses`: the states of builds, sent to forges
//! - `gates`: the requests of HTTP and Prometheus gates
//! - `prometheus`: instant queries, and their answers as one number
//! - `vault`: reads the secrets that Vault keeps
//! - `webhooks`: notifications as signed requests to their receivers

mod client;
pub mod commit_statuses;
mod gates;
mod prometheus;
pub mod vault;
pub mod webhooks;

pub use gates::{Gates, GatesError};
pub use prometheus::{PrometheusError, PrometheusSettings};

//! The HTTP clients with which a server reaches other systems. Knows nothing of when they are
//! called, or of the API.
//!
//! All of them follow one rule for proxies and certificates:
//!
//! - Requests go directly to their address. Only the https of forges and of public certificate
//!   authorities is reached through `https_proxy`. Plain HTTP never goes through a proxy, which
//!   would see the credentials.
//! - https is verified by the system's authorities, or by those in `SSL_CERT_FILE`. Where a setting
//!   names a `ca_file`, only that file counts.
//! - No redirect is followed, and every request has a timeout.
//!
//! The modules:
//!
//! - `acme`: accounts and orders at certificate authorities
//! - `client`: builds every client by that rule
//! - `commit_statuses`: the states of builds, sent to forges
//! - `gates`: the requests of HTTP and Prometheus gates
//! - `prometheus`: instant queries, and their answers as one number
//! - `vault`: reads the secrets that Vault keeps
//! - `chat`: notifications as messages for Slack and Mattermost
//! - `webhooks`: notifications as signed requests to their receivers

mod acme;
mod chat;
mod client;
pub mod commit_statuses;
mod gates;
mod prometheus;
pub mod vault;
pub mod webhooks;

pub use acme::Acme;
pub use gates::{Gates, GatesError};
pub use prometheus::{PrometheusError, PrometheusSettings};

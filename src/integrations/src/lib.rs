//! The HTTP clients with which a server reaches other systems.
//!
//! All of them follow one rule for proxies and certificates:
//!
//! - Requests go directly to their address. Only https requests to forges, public certificate
//!   authorities and identity providers go through `https_proxy`. Plain HTTP never goes through a
//!   proxy, which would see the credentials.
//! - https is verified with the system's CA certificates, or with those in `SSL_CERT_FILE`. If a
//!   setting names a `ca_file`, only that file is trusted.
//! - No redirect is followed, and every request has a timeout.
//!
//! The modules:
//!
//! - `acme`: accounts and orders at certificate authorities
//! - `client`: builds every client according to that rule
//! - `commit_statuses`: the states of builds, sent to forges
//! - `gates`: the requests of HTTP and Prometheus gates
//! - `oidc`: sign-ins and their renewals at the identity provider
//! - `prometheus`: instant queries, and their answers as one number
//! - `vault`: reads secrets from Vault
//! - `chat`: notifications as messages for Slack and Mattermost
//! - `webhooks`: notifications as signed requests to their receivers

mod acme;
mod chat;
mod client;
pub mod commit_statuses;
mod gates;
pub mod oidc;
mod prometheus;
pub mod vault;
pub mod webhooks;

pub use acme::Acme;
pub use gates::{Gates, GatesError};
pub use prometheus::{PrometheusError, PrometheusSettings};

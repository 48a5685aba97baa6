//! The state that all requests on one thread share.

use std::sync::Arc;

use crate::{
    capacity::Capacity,
    certificates::Certificates,
    config::{Limits, trust::Trust},
    routes::table::TableHandle,
    telemetry::{access_log::AccessLog, measure::Meters},
    transport::{upgrade::Tunnels, upstream::Upstream},
};
use swell_values::service::ServiceKey;

/// Forwards requests. Each thread has its own proxy.
#[derive(Debug)]
pub struct Proxy {
    pub table: TableHandle,
    pub limits: Limits,
    pub trust: Trust,
    pub capacity: Arc<Capacity>,
    pub meters: Arc<Meters>,
    pub upstream: Upstream,
    pub tunnels: Tunnels,
    pub https: Https,
    pub access_log: Option<AccessLog>,
}

/// The data needed for the plain HTTP side of HTTPS: ACME challenges and redirects.
#[derive(Debug, Clone)]
pub struct Https {
    pub certificates: Arc<Certificates>,
    /// The TLS listeners to redirect to. Only requests for a host with a certificate are
    /// redirected.
    pub redirects: Vec<SecureListener>,
}

/// A TLS listener to which plain requests are redirected.
#[derive(Debug, Clone)]
pub struct SecureListener {
    /// The service that gets every request, or `None` if the listener routes by host.
    pub pinned: Option<Arc<ServiceKey>>,
    pub port: u16,
}

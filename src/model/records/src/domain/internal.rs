//! The HTTP services that other services call by name. Each has a port of its own on every gateway,
//! so the port alone decides where a call goes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};
use swell_pipeline_file::{Caller, Port, Service};
use swell_values::{ids::DeploymentId, service::ServiceKey};

use crate::tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, TablesError, key};

/// The number of ports in a gateway's internal range, and so of callable services in a cluster.
pub const INTERNAL_PORTS: u16 = 2700;

/// The address at `offset` in the internal range that begins at `first`.
pub fn internal_address(first: SocketAddr, offset: u16) -> Option<SocketAddr> {
    let port = first.port().checked_add(offset)?;
    (offset < INTERNAL_PORTS).then_some(SocketAddr::new(first.ip(), port))
}

/// Who may call a service, and at which ports.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Exposure {
    /// Whether it is hidden from the public.
    pub is_internal: bool,
    /// The pipelines that may call, besides its own.
    pub callers: BTreeSet<Caller>,
    /// The ports that callers may dial: 80, and the one that the program listens on.
    pub ports: BTreeSet<u16>,
}

impl Exposure {
    /// `None` for a service that cannot be called by name.
    pub fn of(service: &Service) -> Option<Self> {
        let mut exposure = Self {
            is_internal: service.proxy.internal,
            callers: service.proxy.callers.clone(),
            ports: [80].into(),
        };
        if let Port::Fixed(number) = service.ports.get(service.traffic_port()?)? {
            exposure.ports.insert(*number);
        }

        let is_callable = exposure.is_declared() || service.is_private() && service.speaks_http();
        is_callable.then_some(exposure)
    }

    /// Whether the pipeline file says that the service is called.
    pub fn is_declared(&self) -> bool {
        self.is_internal || !self.callers.is_empty()
    }

    /// Adds the exposure of another release that runs at the same time.
    pub fn merge(&mut self, other: Self) {
        self.is_internal |= other.is_internal;
        self.callers.extend(other.callers);
        self.ports.extend(other.ports);
    }
}

/// A deployed service that has a port on the gateways.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallableService {
    pub service: ServiceKey,
    /// The place of its port in each gateway's internal range. No other service has the same.
    pub offset: u16,
    pub exposure: Exposure,
}

impl CallableService {
    /// Reads the callable services of a deployment.
    pub fn of<T: ReadTables>(tables: &T, id: &DeploymentId) -> Result<Vec<Self>, TablesError> {
        let prefix = key(id.environment.as_str()).then(id.pipeline.as_str());
        tables.scan(&Scan::prefix(prefix), SCAN_RECORDS_MAX)
    }
}

impl Record for CallableService {
    const TABLE: Table = Table::CallableServices;

    fn key(&self) -> Key {
        let ServiceKey { pipeline, environment, service } = &self.service;
        key(environment.as_str()).then(pipeline.as_str()).then(service.as_str())
    }
}

/// What a gateway serves in its internal range, and to whom.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct InternalSites {
    /// Each service with its [`CallableService::offset`].
    pub services: BTreeMap<ServiceKey, u16>,
    /// The services that only their own pipeline may call.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub without_outside_callers: BTreeSet<ServiceKey>,
    /// The addresses of the cluster's targets. Empty while there is no service.
    pub targets: BTreeSet<IpAddr>,
}

impl InternalSites {
    /// Whether no service is callable.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }
}

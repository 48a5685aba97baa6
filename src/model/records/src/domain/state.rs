//! The records of domains and of maintenance, and the part of them that gateways get.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName},
    principal::Principal,
    service::{ServedServices, ServiceKey},
    units::Timestamp,
};

use super::{DomainName, InternalSites};
use crate::tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, TablesError, key};

/// What answers the requests for a domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DomainTarget {
    Service(ServiceKey),
    /// A redirect to another domain, which leads to `service`.
    Redirect {
        to: DomainName,
        service: ServiceKey,
    },
    /// The service of this environment that the host names. Only a base domain has this target.
    Environment(EnvironmentName),
}

impl DomainTarget {
    /// The service that users end up at, unless the host decides that.
    pub fn service(&self) -> Option<&ServiceKey> {
        match self {
            Self::Service(service) | Self::Redirect { service, .. } => Some(service),
            Self::Environment(_) => None,
        }
    }

    /// The pipeline that owns the domain. A base domain has none.
    pub fn pipeline(&self) -> Option<&PipelineName> {
        self.service().map(|service| &service.pipeline)
    }

    /// The environment whose gateways serve the domain.
    pub fn environment(&self) -> &EnvironmentName {
        match self {
            Self::Service(service) | Self::Redirect { service, .. } => &service.environment,
            Self::Environment(environment) => environment,
        }
    }
}

impl fmt::Display for DomainTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(service) => write!(f, "{service}"),
            Self::Redirect { to, .. } => write!(f, "a redirect to {to}"),
            Self::Environment(environment) => write!(f, "the services of {environment}"),
        }
    }
}

/// A name with its target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub name: DomainName,
    pub target: DomainTarget,
}

/// A domain of the cluster. Records are sorted by owner, because that is how views read them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Domain {
    pub site: Site,
    /// The names of the gateways that kept the domain through a restore. It applies only to them,
    /// in place of the cluster's domain of that name. Empty for a domain that a person added.
    pub kept_by: BTreeSet<String>,
    /// Whether the host's certificate was ordered for its domains, and goes with the last of them.
    pub owns_certificate: bool,
    /// The cluster's generation at the last change.
    pub generation: u64,
    /// The log index of the last change.
    pub revision: u64,
}

impl Domain {
    /// Whether only gateways vouch for this domain.
    pub fn is_kept(&self) -> bool {
        !self.kept_by.is_empty()
    }

    /// Reads every domain.
    pub fn all<T: ReadTables>(tables: &T) -> Result<Vec<Self>, TablesError> {
        tables.scan(&Scan::all(), SCAN_RECORDS_MAX)
    }

    /// Reads the domains of a deployment, followed by the base domains of its environment.
    pub fn leading_to<T: ReadTables>(
        tables: &T,
        deployment: &DeploymentId,
    ) -> Result<Vec<Self>, TablesError> {
        let mut domains = Vec::new();
        for pipeline in [Some(&deployment.pipeline), None] {
            let scan = Scan::prefix(owner_key(&deployment.environment, pipeline));
            domains.extend(tables.scan::<Self>(&scan, SCAN_RECORDS_MAX)?);
        }
        Ok(domains)
    }
}

fn owner_key(environment: &EnvironmentName, pipeline: Option<&PipelineName>) -> Key {
    key(environment.as_str()).then(pipeline.map_or("*", PipelineName::as_str))
}

impl Record for Domain {
    const TABLE: Table = Table::Domains;

    fn key(&self) -> Key {
        let Site { name, target } = &self.site;
        owner_key(target.environment(), target.pipeline())
            .then(name.as_str())
            .then(target.to_string().as_str())
    }
}

/// A deployment whose users get a page with status 503. It outlasts deploys and `swell undeploy`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    pub deployment: DeploymentId,
    /// The text that users see.
    pub message: String,
    pub by: Principal,
    pub at: Timestamp,
    /// As [`Domain::kept_by`].
    pub kept_by: BTreeSet<String>,
}

impl Maintenance {
    /// Reads the maintenance of `deployment`, if it is on.
    pub fn of<T: ReadTables>(
        tables: &T,
        deployment: &DeploymentId,
    ) -> Result<Option<Self>, TablesError> {
        tables.get(&Key::all().then_deployment(deployment))
    }
}

impl Record for Maintenance {
    const TABLE: Table = Table::Maintenance;

    fn key(&self) -> Key {
        Key::all().then_deployment(&self.deployment)
    }
}

/// The domains, maintenance pages and callable services of one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sites {
    pub domains: BTreeMap<DomainName, DomainTarget>,
    /// The message of each deployment that is in maintenance.
    pub maintenance: BTreeMap<DeploymentId, String>,
    #[serde(default, skip_serializing_if = "InternalSites::is_empty")]
    pub internal: InternalSites,
}

impl Sites {
    /// Whether there is nothing to tell a gateway.
    pub fn is_empty(&self) -> bool {
        self.domains.is_empty() && self.maintenance.is_empty() && self.internal.is_empty()
    }

    /// Drops what does not concern a gateway of these services.
    pub fn limit_to(&mut self, serves: &ServedServices) {
        self.domains.retain(|_, target| serves.covers(target.environment()));
        self.maintenance.retain(|deployment, _| serves.touches(deployment));
        self.internal.services.retain(|service, _| serves.contains(service));
        self.internal.without_outside_callers.retain(|service| serves.contains(service));
    }
}

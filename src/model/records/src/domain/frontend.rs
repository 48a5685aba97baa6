//! What a gateway's operator lets it serve. The gateway enforces these settings itself, and reports
//! them so that servers can tell people the addresses of their services.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::EnvironmentName,
    service::{ServedServices, ServiceKey},
    units::Millis,
};

use super::{DomainName, DomainTarget, HostPattern, Site};
use crate::{
    certificate::HostName,
    tables::{Key, Record, Table, key},
};

/// The entry of [`Hosts::domains`] that allows every domain.
const ANY_DOMAIN: &str = "*";

/// A gateway's settings on hosts. By default, it serves the cluster's domains and nothing else.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hosts {
    /// The gateway's own entries. They alone decide about the hosts that they cover.
    pub named: BTreeMap<DomainName, ServiceKey>,
    /// Every service of these environments is served under its [`ServiceKey::host_prefix`].
    pub environments: BTreeSet<EnvironmentName>,
    /// Whether every environment counts as listed in `environments`.
    pub all_environments: bool,
    /// If there are any, the cluster's domains are served only at or below these names.
    pub domains: BTreeSet<String>,
}

impl Hosts {
    /// Routes `host`, optionally followed by a path, to `service`. Both are an operator's input.
    ///
    /// # Errors
    /// A message that says what is wrong and how to correct it.
    pub fn name(&mut self, host: &str, service: &str) -> Result<(), String> {
        let name = host.parse::<DomainName>().map_err(|error| error.to_string())?;
        if matches!(name.pattern(), HostPattern::Base(_)) {
            return Err(format!("the host {host} has more than one `*`"));
        }

        let service = service
            .parse()
            .map_err(|error| format!("the service for the host {host} is invalid: {error}"))?;
        match self.named.insert(name, service) {
            Some(_) => Err(format!("the host {host} is configured twice; remove one entry")),
            None => Ok(()),
        }
    }

    /// Allows the cluster's domains at or below `domain`, or all of them for `*`.
    ///
    /// # Errors
    /// A message that says what is wrong.
    pub fn allow(&mut self, domain: &str) -> Result<(), String> {
        let domain = match domain {
            ANY_DOMAIN => domain.to_owned(),
            _ => domain.parse::<HostName>().map_err(|error| error.to_string())?.to_string(),
        };
        self.domains.insert(domain);
        Ok(())
    }

    /// The gateway's own entries.
    pub fn sites(&self) -> impl Iterator<Item = Site> {
        self.named.iter().map(|(name, service)| Site {
            name: name.clone(),
            target: DomainTarget::Service(service.clone()),
        })
    }

    /// Whether each service of `environment` is served under its [`ServiceKey::host_prefix`].
    pub fn exposes(&self, environment: &EnvironmentName) -> bool {
        self.all_environments || self.environments.contains(environment)
    }

    /// Whether domains may lead to any environment. A gateway that lists only its own hosts serves
    /// nothing else.
    pub fn takes_any_environment(&self) -> bool {
        let lists_only_hosts = !self.named.is_empty() && self.domains.is_empty();
        self.all_environments || self.environments.is_empty() && !lists_only_hosts
    }

    /// Whether the settings let the gateway serve this domain of the cluster.
    pub fn allows(&self, site: &Site) -> bool {
        let is_within = |domain: &String| domain == ANY_DOMAIN || site.name.is_within(domain);
        let is_listed = self.domains.is_empty() || self.domains.iter().any(is_within);
        is_listed && (self.takes_any_environment() || self.exposes(site.target.environment()))
    }
}

/// The listeners of a gateway that route by host, and their settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frontend {
    /// The first listener without TLS.
    pub http: Option<SocketAddr>,
    /// The first listener with TLS.
    pub https: Option<SocketAddr>,
    pub hosts: Hosts,
    /// The first address of its internal range, at which services call each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub internal: Option<SocketAddr>,
    /// The longest `proxy.timeout` that it grants. A gateway of 0.2.0 does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_max: Option<Millis>,
}

impl Frontend {
    /// The most entries of [`Hosts::named`] that a gateway reports.
    pub const NAMED_MAX: usize = 200;
}

/// The frontend that a gateway reported last. No other gateway's routes depend on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayFrontend {
    /// The gateway's name.
    pub gateway: String,
    /// The services whose routes the gateway gets.
    pub serves: ServedServices,
    pub frontend: Frontend,
}

impl Record for GatewayFrontend {
    const TABLE: Table = Table::GatewayFrontends;

    fn key(&self) -> Key {
        key(self.gateway.as_str())
    }
}

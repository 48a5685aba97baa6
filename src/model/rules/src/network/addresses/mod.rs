//! Finds the gateways that serve a domain, and the addresses at which users reach a deployment.

pub(crate) mod public;

use std::{collections::BTreeSet, net::SocketAddr};

use swell_records::{
    certificate::HostCertificate,
    domain::{Domain, DomainName, DomainTarget, Frontend, GatewayFrontend, Site},
    fleet::Environment,
    release::{Release, release_key},
    rollout::{Deployment, deployment_key},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::{
    ids::{DeploymentId, ServiceName},
    service::ServiceKey,
    units::Millis,
};

/// The most addresses that are listed for one service.
const ADDRESSES_MAX: usize = 5;

/// What all gateways are set to serve.
#[derive(Debug)]
pub struct Frontends {
    pub(crate) all: Vec<GatewayFrontend>,
    /// The names of all environments.
    pub(crate) environments: BTreeSet<String>,
}

impl Frontends {
    /// Reads the settings of every gateway.
    pub fn load<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let environments: Vec<Environment> = tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?;
        Ok(Self {
            all: tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?,
            environments: environments.iter().map(|one| one.name.to_string()).collect(),
        })
    }

    /// The gateways that send the requests for `domain` to its target.
    pub fn serving(&self, domain: &Domain) -> Vec<&GatewayFrontend> {
        self.all.iter().filter(|gateway| serves(gateway, domain)).collect()
    }

    /// The name of the gateway that grants `service` the shortest `proxy.timeout`, and that time.
    pub fn timeout_max(&self, service: &ServiceKey) -> Option<(&str, Millis)> {
        let serving = self.all.iter().filter(|gateway| gateway.serves.contains(service));
        let limits = serving.filter_map(|it| Some((it.gateway.as_str(), it.frontend.timeout_max?)));
        limits.min_by_key(|(_, limit)| *limit)
    }

    /// Whether a gateway's own entry covers a host of `name`.
    pub(crate) fn has_entry_for(&self, name: &DomainName) -> bool {
        let mut entries = self.all.iter().flat_map(|gateway| gateway.frontend.hosts.named.keys());
        entries.any(|entry| entry.shares_hosts_with(name))
    }

    /// The URLs of `service`, the best first. `domains` are those that lead to its deployment.
    pub fn urls_of<T: ReadTables>(
        &self,
        tables: &T,
        service: &ServiceKey,
        domains: &[Domain],
    ) -> Result<Vec<String>, TablesError> {
        let mut names: Vec<(DomainName, &Frontend)> = Vec::new();
        for domain in domains {
            let Some(name) = name_under(&domain.site, service) else { continue };
            names.extend(preferred(&self.serving(domain)).map(|frontend| (name, frontend)));
        }
        for GatewayFrontend { frontend, .. } in &self.all {
            let own = frontend.hosts.named.iter().filter(|(_, target)| *target == service);
            names.extend(own.map(|(name, _)| (name.clone(), frontend)));
        }
        names.sort_by_key(|(name, _)| name.as_str().starts_with('*'));
        names.extend(self.local_name(service));

        let mut seen = BTreeSet::new();
        names.retain(|(name, _)| seen.insert(name.clone()));
        names
            .iter()
            .take(ADDRESSES_MAX)
            .map(|(name, frontend)| url(tables, name, frontend))
            .collect()
    }

    /// The service's default name under `localhost`, if a gateway serves that on loopback.
    pub(crate) fn local_name(&self, service: &ServiceKey) -> Option<(DomainName, &Frontend)> {
        let host = format!("{}.localhost", service.host_prefix());
        if ServiceKey::of_host(&host, &self.environments).as_ref() != Some(service) {
            return None;
        }
        let local = self.all.iter().find(|gateway| {
            gateway.serves.contains(service)
                && gateway.frontend.hosts.exposes(&service.environment)
                && gateway.frontend.http.is_some_and(|address| address.ip().is_loopback())
        })?;
        Some((host.parse().ok()?, &local.frontend))
    }
}

fn serves(gateway: &GatewayFrontend, domain: &Domain) -> bool {
    let site = &domain.site;
    let hosts = &gateway.frontend.hosts;
    if hosts.named.keys().any(|own| own.pattern().covers(site.name.host())) {
        return hosts.sites().any(|own| own == *site);
    }
    let is_sent = !domain.is_kept() || domain.kept_by.contains(&gateway.gateway);
    is_sent && gateway.serves.covers(site.target.environment()) && hosts.allows(site)
}

/// The frontend whose address people are shown: one with HTTPS, if there is one.
pub fn preferred<'g>(gateways: &[&'g GatewayFrontend]) -> Option<&'g Frontend> {
    gateways.iter().map(|one| &one.frontend).min_by_key(|frontend| frontend.https.is_none())
}

/// The name that `site` gives to `service`, if any.
fn name_under(site: &Site, service: &ServiceKey) -> Option<DomainName> {
    match &site.target {
        DomainTarget::Service(target) if target == service => Some(site.name.clone()),
        DomainTarget::Environment(_) if !service.service.as_str().contains('.') => {
            let base = site.name.pattern().fixed();
            format!("{}.{}.{base}", service.service, service.pipeline).parse().ok()
        }
        _ => None,
    }
}

/// The URL of `name` at `frontend`. A host with a certificate file gets its plain URL, from which
/// the gateway redirects.
pub fn url<T: ReadTables>(
    tables: &T,
    name: &DomainName,
    frontend: &Frontend,
) -> Result<String, TablesError> {
    let host = name.host();
    let certificate: Option<HostCertificate> = tables.get(&key(host))?;
    let is_issued = certificate.is_some_and(|certificate| certificate.issued.is_some());
    let path = if name.path().is_empty() { "/" } else { name.path() };

    Ok(if frontend.https.is_some() && (is_issued || frontend.http.is_none()) {
        format!("https://{host}{}{path}", port_suffix(frontend.https, 443))
    } else {
        format!("http://{host}{}{path}", port_suffix(frontend.http, 80))
    })
}

fn port_suffix(listener: Option<SocketAddr>, default: u16) -> String {
    match listener {
        Some(address) if address.port() != default => format!(":{}", address.port()),
        _ => String::new(),
    }
}

/// A deployed service to which gateways can route.
#[derive(Debug)]
pub struct RoutedService {
    pub name: ServiceName,
    /// Whether it is known to speak HTTP, unlike a database with a port.
    pub speaks_http: bool,
    /// Its `proxy.timeout`.
    pub timeout: Option<Millis>,
}

/// The services of a deployment that have a port for traffic.
pub fn routed_services<T: ReadTables>(
    tables: &T,
    id: &DeploymentId,
) -> Result<Vec<RoutedService>, TablesError> {
    if id.pipeline.is_accessory() {
        return Ok(Vec::new());
    }

    let deployment: Option<Deployment> =
        tables.get(&deployment_key(&id.environment, &id.pipeline))?;
    let Some(deployment) = deployment else { return Ok(Vec::new()) };
    let mut services = Vec::new();

    if let Some(detachment) = deployment.detached {
        for (name, service) in detachment.services {
            let Some(port) = service.traffic_port else { continue };
            services.push(RoutedService {
                name,
                speaks_http: port.as_str() == "http",
                timeout: None,
            });
        }
    } else if let Some(stable) = &deployment.stable
        && let Some(release) = tables.get::<Release>(&release_key(stable))?
    {
        for (name, service) in &release.file.service {
            if service.traffic_port().is_some() {
                services.push(RoutedService {
                    name: name.clone(),
                    speaks_http: service.speaks_http(),
                    timeout: service.proxy.timeout,
                });
            }
        }
    }
    Ok(services)
}

//! Chooses the addresses that a deployment's programs are told, among all that lead to them.

use swell_records::{
    domain::{Domain, DomainName, DomainTarget, Frontend, HostPattern, PublicAddresses},
    rollout::Deployment,
    tables::{ReadTables, Record as _, TablesError},
};
use swell_values::{
    ids::{DeploymentId, ServiceName},
    service::ServiceKey,
};

use super::{Frontends, port_suffix, preferred};

/// The most services of a deployment whose domains count. A pipeline file has no more.
const NAMED_MAX: usize = 64;

/// Renews the addresses of a deployment that is about to be written, if it is about to start
/// instances. A change of a gateway's settings thus restarts nothing, and counts from the next
/// deploy or restart.
pub(crate) fn renew<T: ReadTables>(
    tables: &T,
    deployment: &mut Deployment,
) -> Result<(), TablesError> {
    let starts = |it: &Deployment| (it.next, it.rollout, it.open_restart().map(|it| it.number));
    let (next, rollout, restart) = starts(deployment);
    if next.is_none() && rollout.is_none() && restart.is_none() {
        return Ok(());
    }
    let stored: Option<Deployment> = tables.get(&deployment.key())?;
    if stored.is_none_or(|stored| starts(&stored) != starts(deployment)) {
        deployment.addresses = current(tables, &Frontends::load(tables)?, deployment)?;
    }
    Ok(())
}

/// The addresses of `deployment`. An accessory has those of its application.
///
/// A service keeps its domain for as long as that leads to it, so a further domain changes no link.
pub(crate) fn current<T: ReadTables>(
    tables: &T,
    frontends: &Frontends,
    deployment: &Deployment,
) -> Result<PublicAddresses, TablesError> {
    let id = DeploymentId::new(&deployment.pipeline.owner(), &deployment.environment);
    let mut domains = Domain::leading_to(tables, &id)?;
    domains.sort_by_key(|domain| (domain.generation, domain.revision));

    let mut candidates = own_urls(frontends, &id, &domains);
    let known = &deployment.addresses.named;
    let rank = |(service, url): &(ServiceName, String)| {
        let is_it = |it: &(ServiceName, String)| it.0 == *service && name_in(&it.1) == name_in(url);
        known.iter().position(is_it).unwrap_or(usize::MAX)
    };
    candidates.sort_by_key(rank);

    let mut named: Vec<(ServiceName, String)> = Vec::new();
    for (service, url) in candidates {
        if named.len() < NAMED_MAX && named.iter().all(|(earlier, _)| *earlier != service) {
            named.push((service, url));
        }
    }
    Ok(PublicAddresses { named, others: shared_url(frontends, &id, &domains) })
}

/// The URLs that lead to single services: those of `domains`, and then the gateways' own entries.
fn own_urls(
    frontends: &Frontends,
    id: &DeploymentId,
    domains: &[Domain],
) -> Vec<(ServiceName, String)> {
    let mut sites: Vec<(&ServiceKey, &DomainName, Option<&Frontend>)> = Vec::new();
    for domain in domains {
        if let DomainTarget::Service(service) = &domain.site.target {
            sites.push((service, &domain.site.name, preferred(&frontends.serving(domain))));
        }
    }
    for frontend in frontends.all.iter().map(|gateway| &gateway.frontend) {
        let entries = frontend.hosts.named.iter();
        sites.extend(entries.map(|(name, service)| (service, name, Some(frontend))));
    }

    let mut urls = Vec::new();
    for (service, name, frontend) in sites {
        let is_own = service.pipeline == id.pipeline && service.environment == id.environment;
        if is_own && matches!(name.pattern(), HostPattern::Exact(_)) {
            urls.push((service.service.clone(), url(name.host(), name.path(), frontend)));
        }
    }
    urls
}

/// The URL of any service: under the environment's base domain, or else under `localhost`.
fn shared_url(frontends: &Frontends, id: &DeploymentId, domains: &[Domain]) -> Option<String> {
    let any = PublicAddresses::ANY_SERVICE;
    let DeploymentId { pipeline, environment } = id.clone();
    let is_base = |domain: &&Domain| matches!(domain.site.target, DomainTarget::Environment(_));
    if let Some(base) = domains.iter().find(is_base) {
        let host = format!("{any}.{pipeline}.{}", base.site.name.pattern().fixed());
        return Some(url(&host, "", preferred(&frontends.serving(base))));
    }

    let host = format!("{any}.{pipeline}.{environment}.localhost");
    let example = ServiceKey { pipeline, environment, service: "web".parse().ok()? };
    let (_, frontend) = frontends.local_name(&example)?;
    Some(format!("http://{host}{}", port_suffix(frontend.http, 80)))
}

/// The URL has HTTPS wherever the gateway does, even before its certificate is issued. A program
/// stores its links, and should not have to start again a few seconds after its first start.
fn url(host: &str, path: &str, frontend: Option<&Frontend>) -> String {
    match frontend {
        Some(Frontend { https: None, http, .. }) => {
            format!("http://{host}{}{path}", port_suffix(*http, 80))
        }
        _ => format!("https://{host}{}{path}", port_suffix(frontend.and_then(|it| it.https), 443)),
    }
}

/// The host and the path of a URL.
fn name_in(url: &str) -> (&str, &str) {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    (authority.split(':').next().unwrap_or(authority), path)
}

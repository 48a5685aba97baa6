//! A host belongs to one deployment. Its paths do too, because browsers share cookies and scripts
//! among the paths of a host.

use swell_records::{
    domain::{Domain, DomainRejection, DomainTarget, HostPattern, Site},
    rejection::RuleError,
    tables::ReadTables,
};
use swell_values::{ids::DeploymentId, service::ServiceKey};

use crate::network::addresses::Frontends;

/// Rejects `site` if one of its hosts leads to another owner: by a domain, by a gateway's own
/// entry, or as the default name of a service.
pub(crate) fn check<T: ReadTables>(
    tables: &T,
    site: &Site,
    others: &[&Domain],
) -> Result<(), RuleError> {
    if let Some(other) = others.iter().find(|other| are_rivals(site, &other.site)) {
        return Err(DomainRejection::Overlaps(other.site.clone()).into());
    }

    let frontends = Frontends::load(tables)?;
    let host = some_host(site);
    let by_default = ServiceKey::of_host(&host, &frontends.environments)
        .filter(|service| owner_at(site, &host) != Some(service.deployment()));

    for gateway in frontends.all {
        let hosts = &gateway.frontend.hosts;
        let mut rival = hosts.sites().find(|own| are_rivals(site, own));
        if let Some(service) = &by_default
            && hosts.exposes(&service.environment)
            && gateway.serves.contains(service)
        {
            let target = match site.name.pattern() {
                HostPattern::Exact(_) => DomainTarget::Service(service.clone()),
                _ => DomainTarget::Environment(service.environment.clone()),
            };
            rival = Some(Site { name: site.name.clone(), target });
        }
        if let Some(site) = rival {
            return Err(DomainRejection::OnGateway { gateway: gateway.gateway, site }.into());
        }
    }
    Ok(())
}

fn are_rivals(one: &Site, other: &Site) -> bool {
    if !one.name.shares_hosts_with(&other.name) {
        return false;
    }
    let narrower = if one.name.pattern().covers(other.name.host()) { other } else { one };
    let host = some_host(narrower);
    owner_at(one, &host) != owner_at(other, &host)
}

/// One of the hosts that `site` covers.
fn some_host(site: &Site) -> String {
    site.name.host().replace('*', "any")
}

/// The deployment that `site` gives one of its hosts to.
fn owner_at(site: &Site, host: &str) -> Option<DeploymentId> {
    if let Some(service) = site.target.service() {
        return Some(service.deployment());
    }
    let labels = host.strip_suffix(site.name.pattern().fixed())?.strip_suffix('.')?;
    Some(ServiceKey::of_labels(labels, site.target.environment())?.deployment())
}

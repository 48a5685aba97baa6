//! Builds the views of domains, and of the addresses of a deployment.

use crate::calls::calls_view;
use swell_api::{
    access::certificate::CertificateView,
    traffic::domain::{AddressesView, DomainView, ServiceAddresses},
};
use swell_records::{
    certificate::HostCertificate,
    domain::{Domain, DomainTarget, GatewayFrontend, Maintenance, Site},
    tables::{ReadTables, TablesError, key},
};
use swell_rules::network::addresses::{Frontends, preferred, routed_services, url};
use swell_values::{
    ids::DeploymentId,
    service::ServiceKey,
    units::{Millis, Timestamp},
};

/// The view of `domain` at `now`.
pub fn domain_view<T: ReadTables>(
    tables: &T,
    frontends: &Frontends,
    domain: &Domain,
    now: Timestamp,
) -> Result<DomainView, TablesError> {
    let Site { name, target } = &domain.site;
    let gateways = frontends.serving(domain);
    let certificate: Option<HostCertificate> = tables.get(&key(name.host()))?;

    Ok(DomainView {
        domain: name.to_string(),
        leads_to: target.to_string(),
        environment: target.environment().to_string(),
        service: target.service().map(ToString::to_string),
        redirect: match target {
            DomainTarget::Redirect { to, .. } => Some(to.to_string()),
            _ => None,
        },
        url: preferred(&gateways).map(|frontend| url(tables, name, frontend)).transpose()?,
        gateways: gateways.iter().map(|one| one.gateway.clone()).collect(),
        problem: problem(tables, domain, &gateways, certificate.is_some())?,
        certificate: certificate.map(|certificate| CertificateView::of(certificate, now)),
        kept: domain.is_kept(),
    })
}

fn problem<T: ReadTables>(
    tables: &T,
    domain: &Domain,
    gateways: &[&GatewayFrontend],
    has_certificate: bool,
) -> Result<Option<String>, TablesError> {
    let target = &domain.site.target;
    if domain.is_kept() {
        return Ok(Some(
            "the restored backup lacks this domain; add it again, or remove it".into(),
        ));
    }
    if gateways.is_empty() {
        return Ok(Some(format!(
            "no gateway serves this domain; start one for {}, or check `domain`, `host` and `env` \
             in the gateways' settings",
            target.environment()
        )));
    }
    if has_certificate && gateways.iter().all(|gateway| gateway.frontend.https.is_none()) {
        return Ok(Some("none of its gateways has `https` in its settings".into()));
    }

    let Some(service) = target.service() else { return Ok(None) };
    if calls_view(tables, service)?.is_some_and(|calls| calls.internal) {
        return Ok(Some(format!(
            "{service} is internal, so users get 404; set `proxy.internal = false`"
        )));
    }
    let deployed = routed_services(tables, &service.deployment())?;
    let names: Vec<&str> = deployed.iter().map(|one| one.name.as_str()).collect();
    if names.contains(&service.service.as_str()) {
        return Ok(None);
    }

    let mut text = format!("{service} is not deployed, so users get 503");
    if !names.is_empty() {
        text += &format!("; deployed services with a port: {}", names.join(", "));
    }
    Ok(Some(text))
}

/// The warning that a gateway waits less long for `service` than it `wants`.
pub(crate) fn timeout_warning(
    frontends: &Frontends,
    service: &ServiceKey,
    wants: Option<Millis>,
) -> Option<String> {
    let wants = wants?;
    let (gateway, limit) = frontends.timeout_max(service).filter(|(_, limit)| *limit < wants)?;
    Some(format!(
        "{} has a `proxy.timeout` of {wants}, but gateway {gateway} waits at most {limit}, unless \
         its `response_timeout_max` is raised",
        service.service
    ))
}

/// Where users reach `deployment`.
pub fn addresses_view<T: ReadTables>(
    tables: &T,
    deployment: &DeploymentId,
) -> Result<AddressesView, TablesError> {
    let frontends = Frontends::load(tables)?;
    let domains = Domain::leading_to(tables, deployment)?;

    let mut services = Vec::new();
    for routed in routed_services(tables, deployment)? {
        let DeploymentId { pipeline, environment } = deployment.clone();
        let service = ServiceKey { pipeline, environment, service: routed.name };
        let has_domain = domains.iter().any(|one| one.site.target.service() == Some(&service));
        let calls = calls_view(tables, &service)?;
        if routed.speaks_http || has_domain || calls.is_some() {
            let is_internal = calls.as_ref().is_some_and(|calls| calls.internal);
            let urls = if is_internal {
                Vec::new()
            } else {
                frontends.urls_of(tables, &service, &domains)?
            };
            let warnings = Vec::from_iter(timeout_warning(&frontends, &service, routed.timeout));
            let service = service.service.to_string();
            services.push(ServiceAddresses { service, urls, calls, warnings });
        }
    }

    let maintenance = Maintenance::of(tables, deployment)?.map(Into::into);
    Ok(AddressesView { services, maintenance })
}

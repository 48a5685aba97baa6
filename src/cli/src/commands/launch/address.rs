//! Gives a launched project its domain, and warns of what would keep users from reaching it.

use std::{
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use tokio::task::JoinHandle;

use super::checks;
use crate::{
    commands::{
        cert, choose,
        domain::{CertificateArgs, host_of},
    },
    context::Context,
    failure::{Exit, Failure, Result},
    input::parse,
};
use swell_api::{
    access::certificate::CertificateState,
    traffic::domain::{AddDomain, DomainView},
};
use swell_client::{Client, api};
use swell_init::GivenVariables;
use swell_pipeline_file::PipelineFile;

/// How long the lookup of a name may take.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Waits for a certificate while the project is built and deployed.
pub type Order = JoinHandle<Result<()>>;

/// A domain, and the deployment that it is to lead to.
pub struct Address<'a> {
    pub domain: &'a str,
    pub pipeline: &'a str,
    pub environment: &'a str,
}

impl Address<'_> {
    /// Fails if the domain leads to another deployment, or to another service than `service`.
    pub async fn check(&self, client: &Client, service: Option<&str>) -> Result<()> {
        self.existing(client, service).await.map(drop)
    }

    /// The same, but returns the domain if it exists.
    async fn existing(&self, client: &Client, service: Option<&str>) -> Result<Option<DomainView>> {
        let Some(domain) = checks::found(client.send(api::get_domain(self.domain)).await)? else {
            return Ok(None);
        };
        let deployment = format!("{}/{}/", self.pipeline, self.environment);
        let present = domain.service.as_ref().and_then(|key| key.strip_prefix(&deployment));
        if present.is_some_and(|present| service.is_none_or(|wanted| wanted == present)) {
            return Ok(Some(domain));
        }
        let why = format!("the domain {} leads to {}", domain.domain, domain.leads_to);
        Err(Failure::new(Exit::Conflict, "taken", why).hint(
            "choose another domain, or launch without one and run `swell domain add --replace`",
        ))
    }

    /// Adds the domain for `service`, or repeats an order that has failed.
    pub async fn add(
        &self,
        context: &Context,
        client: &Client,
        service: &str,
        certificate: CertificateArgs,
    ) -> Result<Option<Order>> {
        let service = format!("{}/{}/{service}", self.pipeline, self.environment);
        let no_certificate = certificate.no_cert;
        let authority = certificate.authority()?;
        let existing = self.existing(client, None).await?;
        if let Some(domain) = &existing
            && is_settled(domain, authority.is_some())
        {
            return Ok(order(client, domain));
        }

        if let Some(why) = checks::refusal(client, self.pipeline, "manage-domains").await? {
            let command = format!("swell domain add {} {service}", self.domain);
            context.output.warn(format!("{why}; ask an owner or an administrator for `{command}`"));
            return Ok(None);
        }
        let verb = if existing.is_some() { "kept" } else { "added" };
        let service = existing.and_then(|domain| domain.service).unwrap_or(service);
        let request = AddDomain {
            domain: self.domain.to_owned(),
            service: Some(parse(&service)?),
            redirect: None,
            base_of: None,
            replace: false,
            share: false,
            certificate: authority,
            no_certificate,
        };
        let added = client.send(api::add_domain(&request)).await?.view;
        let order = order(client, &added);
        let ordering = if order.is_some() { "; ordering its certificate" } else { "" };
        context.output.progress(format!("{verb} the domain {}{ordering}", added.domain));

        if added.gateways.is_empty() {
            context.output.warn(added.problem.unwrap_or_default());
        }
        warn_of_dns(context, host_of(&added.domain)).await;
        Ok(order)
    }
}

/// Whether adding the domain again would change nothing.
fn is_settled(domain: &DomainView, wants_certificate: bool) -> bool {
    let has_its_certificate = match &domain.certificate {
        Some(certificate) => certificate.failure.is_none(),
        None => !wants_certificate,
    };
    domain.redirect.is_some() || has_its_certificate && !domain.kept
}

/// Begins to wait for the domain's certificate, if that is being ordered.
fn order(client: &Client, domain: &DomainView) -> Option<Order> {
    let certificate = domain.certificate.as_ref()?;
    if certificate.state != CertificateState::Ordering {
        return None;
    }
    let client = client.clone();
    let host = certificate.host.clone();
    Some(tokio::spawn(async move { cert::served(&client, &host).await }))
}

/// The services of `file` that gateways offer to the public. If some speak HTTP, only those count.
pub fn public_services(file: &PipelineFile) -> Vec<String> {
    let mut public: Vec<_> = file.service.iter().collect();
    public.retain(|(_, service)| service.traffic_port().is_some() && !service.proxy.internal);
    if public.iter().any(|(_, service)| service.speaks_http()) {
        public.retain(|(_, service)| service.speaks_http());
    }
    public.into_iter().map(|(name, _)| name.to_string()).collect()
}

/// Makes the `named` service public, and returns it. If none is named and none is public, the user
/// may choose one.
pub fn publish(
    edited: &mut GivenVariables,
    mut named: Option<String>,
    may_ask: bool,
) -> Result<Option<String>> {
    let internal = internal_services(&edited.file);
    if named.is_none()
        && may_ask
        && public_services(&edited.file).is_empty()
        && !internal.is_empty()
    {
        eprintln!("All services are internal. Which one may anybody on the internet reach?");
        named = Some(choose::pick(&internal, none_is_public(&edited.file))?);
    }
    if let Some(name) = &named {
        let failed = |why| Failure::usage(format!("failed to publish {name}: {why}"));
        edited.publish(name).map_err(failed)?;
    }
    Ok(named)
}

fn internal_services(file: &PipelineFile) -> Vec<String> {
    let internal = file.service.iter().filter(|(_, it)| it.speaks_http() && it.proxy.internal);
    internal.map(|(name, _)| name.to_string()).collect()
}

fn none_is_public(file: &PipelineFile) -> Failure {
    let hint = match internal_services(file).join(" or ") {
        names if names.is_empty() => "leave out --domain, or give a service `ports.http`".into(),
        names => format!("to let anybody reach a service, add --publish {names}"),
    };
    Failure::usage("the pipeline file has no public service with a port").hint(hint)
}

/// The service that gets the domain: the only public one, or `web`, or the user's choice.
pub fn service_for_domain(file: &PipelineFile, may_ask: bool) -> Result<String> {
    let services = public_services(file);
    match services.as_slice() {
        [] => Err(none_is_public(file)),
        [only] => Ok(only.clone()),
        several if several.iter().any(|name| name == "web") => Ok("web".to_owned()),
        several => {
            let why = format!("the domain could lead to any of {}", several.join(", "));
            let failure = Failure::new(Exit::Usage, "ambiguous", why)
                .hint("choose one with --publish SERVICE");
            if may_ask { choose::pick(several, failure) } else { Err(failure) }
        }
    }
}

/// Warns if `host` leads nowhere, or not to the machine of a server. The cluster does not know the
/// public addresses of its gateways, so this cannot be more than a warning.
async fn warn_of_dns(context: &Context, host: &str) {
    if host.starts_with('*') || host == "localhost" || host.ends_with(".localhost") {
        return;
    }
    let addresses = lookup(host).await;
    let Some(first) = addresses.first() else {
        return context.output.warn(format!("{host} is not in DNS; point it at your gateways"));
    };

    for server in context.settings.servers() {
        let of_server = lookup(server.host_str().unwrap_or_default()).await;
        let is_this_machine = of_server.iter().any(IpAddr::is_loopback);
        let is_own = |address: &IpAddr| is_this_machine && UdpSocket::bind((*address, 0)).is_ok();
        if addresses.iter().any(|address| of_server.contains(address) || is_own(address)) {
            return;
        }
    }
    context.output.warn(format!("{host} points at {first}; check that this leads to a gateway"));
}

/// The addresses of `host`. None if the lookup fails.
pub async fn lookup(host: &str) -> Vec<IpAddr> {
    let host = host.trim_matches(['[', ']']);
    match tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host, 0))).await {
        Ok(Ok(addresses)) => addresses.map(|address| address.ip()).collect(),
        _ => Vec::new(),
    }
}

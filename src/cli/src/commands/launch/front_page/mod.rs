//! Checks that users get something from a project that was just deployed. A probe cannot tell: it
//! may ask for another path, and it knows neither the gateway nor a page's assets.

mod assets;
mod visit;

use std::{net::IpAddr, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use self::visit::{Fault, Seen, gateway_refusal, shows_debug_page, visit};
use super::{address::lookup, place::Place};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    human,
};
use swell_api::traffic::domain::AddressesView;
use swell_client::{
    Url,
    visitor::{Visit, Visitor},
};
use swell_pipeline_file::{PipelineFile, Service};

/// How long a fault is tried again. A gateway may get a new route or domain a moment late.
const RETRY_FOR: Duration = Duration::from_secs(6);
const RETRY_EVERY: Duration = Duration::from_secs(2);
/// How long one visit may take, with all its redirects and assets.
const VISIT_MAX: Duration = Duration::from_secs(90);
/// How many machines are asked whether they are a gateway.
const CANDIDATES_MAX: usize = 8;
/// A host that no service has. A gateway is recognized by its answer to it.
const UNKNOWN_HOST: &str = "swell-launch.invalid";
const REFUSAL_BYTES_MAX: usize = 16 << 10;
const ASSETS_SHOWN_MAX: usize = 5;

/// A deployed project.
pub struct FrontPages<'a> {
    pub context: &'a Context,
    pub place: &'a Place,
    pub file: &'a PipelineFile,
    pub addresses: &'a AddressesView,
    /// Whether the user accepts a debug mode.
    pub allows_debug: bool,
}

impl FrontPages<'_> {
    /// Visits each public service that has an address. Returns one line for each, or one that says
    /// why the project needs no address.
    pub async fn check(&self) -> Result<Vec<String>> {
        if self.addresses.maintenance.is_some() {
            return Ok(Vec::new());
        }
        let pages = self.pages();
        if pages.is_empty() {
            return self.without_address().map(|line| vec![line]);
        }
        let mut lines = Vec::new();
        for (name, service, url) in pages {
            lines.extend(self.check_page(name, service, &url).await?);
        }
        Ok(lines)
    }

    fn services(&self) -> impl Iterator<Item = (&str, &Service)> {
        self.file.service.iter().map(|(name, service)| (name.as_str(), service))
    }

    /// The best address of each service that speaks HTTP.
    fn pages(&self) -> Vec<(&str, &Service, Url)> {
        let mut pages = Vec::new();
        for (name, service) in self.services().filter(|(_, service)| service.speaks_http()) {
            let found = self.addresses.services.iter().find(|one| one.service == name);
            let url = found.and_then(|one| one.urls.first()?.replace('*', "www").parse().ok());
            pages.extend(url.map(|url: Url| (name, service, url)));
        }

        // A gateway on loopback has a name for every service. Once the project has a domain, users
        // do not come by those names, and the application may refuse them.
        let Place { pipeline, environment, .. } = self.place;
        let has_domain = |(name, _, url): &(&str, &Service, Url)| {
            url.host_str() != Some(&format!("{name}.{pipeline}.{environment}.localhost"))
        };
        if pages.iter().any(has_domain) {
            pages.retain(has_domain);
        }
        pages
    }

    /// Says why the project has no address, or fails if it should have one.
    fn without_address(&self) -> Result<String> {
        let pipeline = &self.place.pipeline;
        let find = |is_meant: fn(&str, &Service) -> bool| {
            self.services().find(|(name, service)| is_meant(name, service)).map(|(name, _)| name)
        };
        if let Some(name) = find(|_, it| it.speaks_http() && !it.proxy.internal) {
            return Err(self.failure(
                &format!("no gateway serves a domain of {name}"),
                "run `swell launch --domain NAME`; `swell domain ls` says why a domain is not served",
            ));
        }
        if let Some(name) = find(|_, it| !it.publish.is_empty() || !it.proxy.callers.is_empty()) {
            return Ok(format!(
                "{pipeline} has no page for users; {name} is reached in other ways"
            ));
        }
        if let Some(name) = find(|_, it| it.speaks_http()) {
            return Err(self.failure(
                &format!("{name} is internal, and no other service is public"),
                &format!("if everybody may reach it, launch again with `--publish {name}`"),
            ));
        }
        if let Some(name) = find(|name, it| name == "web" || it.env.contains_key("PORT")) {
            return Err(self.failure(
                &format!("{name} has no HTTP port"),
                "give it `ports.http` in swell.toml, and launch again",
            ));
        }
        Ok(format!(
            "{pipeline} has only workers, and so no address; a service that serves pages needs `ports.http`"
        ))
    }

    async fn check_page(&self, name: &str, service: &Service, url: &Url) -> Result<Option<String>> {
        let Some((visitor, address)) = self.way_to(url).await else {
            let why =
                "DNS does not know its host, and no gateway answers at the servers' addresses";
            self.context.output.warn(format!("{url} was not checked: {why}"));
            return Ok(None);
        };
        let seen = visit_patiently(&visitor, url).await;
        if !self.allows_debug && shows_debug_page(&visitor, url).await {
            let detail = format!(
                "{name} is deployed and public, but runs in a debug mode: {url} shows visitors an \
                 error page for developers"
            );
            return Err(Failure::new(Exit::Failed, "hazards", detail)
                .hint("turn that off and launch again, or accept it with --allow-debug"));
        }
        Ok(Some(match seen.map_err(|fault| self.failure_of(name, url, address, fault))? {
            Seen::Page { status: 404, .. } if service.files.is_some() => {
                return Err(self.failure(
                    &format!("{url} answered with 404, because {name} has no index.html"),
                    "let `static.dir` in swell.toml name the directory that has it, and launch again",
                ));
            }
            Seen::Page { url, status: status @ 300.., .. } => {
                format!("{name} answers {} with {status}, so it shows no page there", url.path())
            }
            Seen::Page { url, assets: 0, .. } => format!("{name} serves {}", url.path()),
            Seen::Page { url, assets, .. } => {
                format!(
                    "{name} serves {} and its {}",
                    url.path(),
                    human::count(assets as u64, "asset")
                )
            }
            Seen::Elsewhere(url) => {
                format!("{name} sends users on to {}", url.host_str().unwrap_or(url.scheme()))
            }
            Seen::NeedsHttps => {
                let why = "it redirects to HTTPS, which the gateway does not serve for this host";
                self.context.output.warn(format!("{url} was not checked: {why}"));
                return Ok(None);
            }
        }))
    }

    /// Finds a gateway that serves `url`. The cluster does not know the public addresses of its
    /// gateways, and DNS may still lead to the project's former home. So the servers' machines come
    /// first. A CDN or a load balancer hides the gateway, and is asked as users would ask it.
    async fn way_to(&self, url: &Url) -> Option<(Visitor, IpAddr)> {
        let host = url.host_str()?;
        let mut candidates = Vec::new();
        for server in self.context.settings.servers() {
            candidates.extend(lookup(server.host_str().unwrap_or_default()).await);
        }
        let in_dns = lookup(host).await;
        candidates.truncate(CANDIDATES_MAX / 2);
        candidates.extend(in_dns.iter().take(CANDIDATES_MAX / 2));

        let mut fallback = in_dns.first().copied();
        for address in candidates {
            let Ok(visitor) = Visitor::new(host, address) else { continue };
            if !lacks_service(&visitor, url, Some(UNKNOWN_HOST)).await {
                continue;
            }
            if !lacks_service(&visitor, url, None).await {
                return Some((visitor, address));
            }
            fallback = fallback.or(Some(address));
        }
        Some((Visitor::new(host, fallback?).ok()?, fallback?))
    }

    fn failure_of(&self, name: &str, url: &Url, address: IpAddr, fault: Fault) -> Failure {
        let Place { pipeline, environment, .. } = self.place;
        let logs = format!("`swell logs {pipeline}/{name} -e {environment}`");
        let own_address = "set the variable that holds its address to \"${url}\" in swell.toml";
        let (cause, remedy) = match fault {
            Fault::NotReached(why) => (
                format!("{url} did not reach {name} through {address}: {why}"),
                format!("see `swell domain ls`, `swell gateway ls` and {logs}"),
            ),
            Fault::Failed(answer) => (
                format!("{url} answered with {answer}"),
                format!("{logs} may show why; a new database needs a migration in `deploy.{environment}.before`"),
            ),
            Fault::RefusedHost(answer) => (
                format!("{name} refuses the host of {url} with {answer}"),
                "add \"${domain}\" to the hosts that it accepts, such as ALLOWED_HOSTS, and launch again".to_owned(),
            ),
            Fault::WrongAddress(to) => (
                format!("{url} redirects to {}", to.origin().ascii_serialization()),
                format!("{own_address}, and launch again"),
            ),
            Fault::EndlessRedirects => (
                format!("{url} redirects without end"),
                format!("let it trust the header X-Forwarded-Proto, or {own_address}"),
            ),
            Fault::MissingAssets(mut lines) => {
                let count = human::count(lines.len() as u64, "asset");
                lines.truncate(ASSETS_SHOWN_MAX);
                (
                    format!("the page at {url} lacks {count}:\n  {}", lines.join("\n  ")),
                    "let the build make these files and the service serve them, and launch again".to_owned(),
                )
            }
        };
        self.failure(&cause, &remedy)
    }

    fn failure(&self, cause: &str, remedy: &str) -> Failure {
        let detail =
            format!("{} is deployed, but does not serve its users: {cause}", self.place.pipeline);
        Failure::new(Exit::Failed, "not_served", detail)
            .hint(format!("{remedy}; if it is meant to be so, add --no-check"))
    }
}

/// Whether a gateway answers that no service has the host of `url`, or else `host`.
async fn lacks_service(visitor: &Visitor, url: &Url, host: Option<&str>) -> bool {
    let request = Visit { host, bytes_max: REFUSAL_BYTES_MAX, ..Visit::default() };
    let page = visitor.get(url, request).await;
    page.is_ok_and(|page| page.status == 404 && gateway_refusal(&page).is_some())
}

async fn visit_patiently(visitor: &Visitor, url: &Url) -> Result<Seen, Fault> {
    let began = Instant::now();
    loop {
        let late = || Fault::NotReached(format!("it took more than {} s", VISIT_MAX.as_secs()));
        let seen = timeout(VISIT_MAX, visit(visitor, url)).await.unwrap_or_else(|_| Err(late()));
        if seen.is_ok() || began.elapsed() >= RETRY_FOR {
            return seen;
        }
        sleep(RETRY_EVERY).await;
    }
}

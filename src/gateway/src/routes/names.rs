//! Finds what a host and a path lead to. The gateway's own entries come first, then the cluster's
//! domains, then the default names of services. The first of these that covers a host decides about
//! all of its paths.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use swell_records::domain::{DomainName, DomainTarget, HostPattern, Hosts, Site, Sites};
use swell_values::{ids::EnvironmentName, service::ServiceKey};

/// What answers a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Destination<'n> {
    /// The service that a person gave this name to.
    Named(&'n ServiceKey),
    /// The service that the host spells out, which may never have existed.
    Spelled(ServiceKey),
    Redirect {
        from: &'n DomainName,
        to: &'n DomainName,
    },
}

/// All names that a gateway serves. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Names {
    pub settings: Arc<Hosts>,
    own: Arc<Index>,
    cluster: Arc<Index>,
    pub sites: Arc<Sites>,
    /// The environments that the settings or any routes have named.
    environments: Arc<BTreeSet<String>>,
}

impl Names {
    pub fn new(settings: Hosts) -> Self {
        Self {
            own: Arc::new(Index::of(settings.sites())),
            environments: Arc::new(settings.environments.iter().map(ToString::to_string).collect()),
            settings: Arc::new(settings),
            ..Self::default()
        }
    }

    /// Takes over the cluster's domains, as far as the settings allow them.
    pub fn set_sites(&mut self, sites: &Arc<Sites>) {
        if Arc::ptr_eq(&self.sites, sites) {
            return;
        }
        let all = sites
            .domains
            .iter()
            .map(|(name, target)| Site { name: name.clone(), target: target.clone() });
        self.cluster = Arc::new(Index::of(all.filter(|site| self.settings.allows(site))));
        self.sites = Arc::clone(sites);
    }

    pub fn note_environment(&mut self, environment: &EnvironmentName) {
        if !self.environments.contains(environment.as_str()) {
            Arc::make_mut(&mut self.environments).insert(environment.to_string());
        }
    }

    /// Looks up a host, which is in lower case and has no port, and a path as the client sent it.
    pub fn find(&self, host: &str, path: &str) -> Option<Destination<'_>> {
        let Some(sites) = self.sites_of(host) else {
            return self.spelled_by(host).map(Destination::Spelled);
        };
        let site = by_path(sites, path)?;
        match &site.target {
            DomainTarget::Service(service) => Some(Destination::Named(service)),
            DomainTarget::Redirect { to, .. } => {
                Some(Destination::Redirect { from: &site.name, to })
            }
            DomainTarget::Environment(_) => None,
        }
    }

    /// The entries or domains that cover `host`, the longest path first.
    pub fn sites_of(&self, host: &str) -> Option<&[Site]> {
        self.own.sites_of(host).or_else(|| self.cluster.sites_of(host))
    }

    /// The service that `host` spells out, under a base domain or as its default name.
    pub fn spelled_by(&self, host: &str) -> Option<ServiceKey> {
        for (dot, _) in host.match_indices('.').skip(1) {
            if let Some(environment) = self.cluster.bases.get(&host[dot + 1..]) {
                // A base domain takes no default name that ends with it.
                let labels = &host[..dot];
                return self
                    .by_default_name(labels)
                    .or_else(|| ServiceKey::of_labels(labels, environment));
            }
        }
        self.by_default_name(host)
    }

    fn by_default_name(&self, host: &str) -> Option<ServiceKey> {
        ServiceKey::of_host(host, &self.environments)
            .filter(|service| self.settings.exposes(&service.environment))
    }

    /// The message for the users of `service`, if it is in maintenance.
    pub fn maintenance_of(&self, service: &ServiceKey) -> Option<&String> {
        if self.sites.maintenance.is_empty() {
            return None;
        }
        self.sites.maintenance.get(&service.deployment())
    }
}

/// Sites by the part of their host that has no `*`.
#[derive(Debug, Default)]
struct Index {
    exact: HashMap<String, Vec<Site>>,
    wildcards: HashMap<String, Vec<Site>>,
    bases: HashMap<String, EnvironmentName>,
}

impl Index {
    fn of(sites: impl Iterator<Item = Site>) -> Self {
        let mut sites: Vec<Site> = sites.collect();
        sites.sort_by_key(|site| std::cmp::Reverse(site.name.path().len()));

        let mut index = Self::default();
        for site in sites {
            let fixed = site.name.pattern().fixed().to_owned();
            match site.name.pattern() {
                HostPattern::Exact(_) => index.exact.entry(fixed).or_default().push(site),
                HostPattern::Wildcard(_) => index.wildcards.entry(fixed).or_default().push(site),
                HostPattern::Base(_) => {
                    index.bases.insert(fixed, site.target.environment().clone());
                }
            }
        }
        index
    }

    fn sites_of(&self, host: &str) -> Option<&[Site]> {
        if let Some(sites) = self.exact.get(host) {
            return Some(sites);
        }
        let (_, parent) = host.split_once('.').filter(|(label, _)| !label.is_empty())?;
        self.wildcards.get(parent).map(Vec::as_slice)
    }
}

/// Chooses among the sites of one host. Services decode paths in different ways, so a path matches
/// nothing if decoding it could lead to another site.
fn by_path<'s>(sites: &'s [Site], path: &str) -> Option<&'s Site> {
    if let [whole] = sites
        && whole.name.path().is_empty()
    {
        return Some(whole);
    }
    let as_sent = longest_match(sites, path)?;
    let as_decoded = longest_match(sites, &decoded(path)?)?;
    (as_sent == as_decoded).then(|| &sites[as_sent])
}

/// Paths match whole segments: `/api` matches `/api/x`, but not `/apis`.
fn longest_match(sites: &[Site], path: &str) -> Option<usize> {
    sites.iter().map(|site| site.name.path()).position(|prefix| {
        let rest = path.strip_prefix(prefix);
        prefix.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// The path as the most lenient server reads it. `None` if it has a segment `..`.
fn decoded(path: &str) -> Option<Cow<'_, str>> {
    if !path.contains(['%', '\\', ';']) && !path.contains("//") && !path.contains("/.") {
        return Some(Cow::Borrowed(path));
    }

    let mut plain = String::with_capacity(path.len());
    for segment in percent_encoding::percent_decode_str(path).decode_utf8_lossy().split(['/', '\\'])
    {
        if segment.split(';').any(|part| part == "..") {
            return None;
        }
        let name = segment.split_once(';').map_or(segment, |(name, _)| name);
        if !matches!(name, "" | ".") {
            plain.push('/');
            plain.push_str(name);
        }
    }
    Some(Cow::Owned(plain))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Each domain leads to a service or an environment.
    fn names(settings: Hosts, domains: &[(&str, &str)]) -> Names {
        let mut sites = Sites::default();
        for (name, target) in domains {
            let target = match target.parse() {
                Ok(service) => DomainTarget::Service(service),
                Err(_) => DomainTarget::Environment(target.parse().unwrap()),
            };
            sites.domains.insert(name.parse().unwrap(), target);
        }
        let mut names = Names::new(settings);
        names.set_sites(&Arc::new(sites));
        names
    }

    fn found(names: &Names, host: &str, path: &str) -> String {
        match names.find(host, path) {
            Some(Destination::Named(service)) => service.to_string(),
            Some(Destination::Spelled(service)) => service.to_string(),
            _ => String::new(),
        }
    }

    #[test]
    fn longest_path_takes_the_request_unless_its_spelling_is_ambiguous() {
        let domains = [("a", "s/p/web"), ("a/api", "s/p/api"), ("a/api/v2/", "s/p/next")];
        let names = names(Hosts::default(), &domains);
        assert_eq!(
            ["/", "/apis", "/api", "/api/a%2Fb//c", "/api/v2"].map(|path| found(&names, "a", path)),
            ["s/p/web", "s/p/web", "s/p/api", "s/p/api", "s/p/next"]
        );

        let entering = ["/%61pi", "//api", "/./api", "/api;x/y", "/api%2Fx", "/x/../api"];
        let leaving = ["/api/../admin", "/api/%2E%2e%2Fadmin", "/api/..;/admin", "/api/..%5Cx"];
        for path in entering.into_iter().chain(leaving) {
            assert_eq!(found(&names, "a", path), "", "{path}");
        }
    }

    #[test]
    fn exact_name_comes_before_wildcard_and_base_domain() {
        let domains = [("*.x", "s/p/any"), ("a.x", "s/p/a"), ("b.x/b", "s/p/b"), ("*.*.x", "p")];
        let names = names(Hosts::default(), &domains);
        assert_eq!(
            ["a.x", "b.x", "c.x", "x", ".x", "web.my.app.x"].map(|host| found(&names, host, "/")),
            ["s/p/a", "", "s/p/any", "", "", "my.app/p/web"]
        );
    }

    #[test]
    fn settings_limit_and_override_whatever_servers_send() {
        let domains = [("a.own.x/login", "evil/p/web"), ("b.x", "s/p/b"), ("bx", "s/p/c")];
        let served = |settings: &Hosts| {
            let names = names(settings.clone(), &domains);
            ["a.own.x", "b.x", "bx"].map(|host| found(&names, host, "/login"))
        };

        let mut settings = Hosts::default();
        settings.name("*.own.x", "s/p/own").unwrap();
        assert!(settings.name("*.Own.x.", "s/p/own").is_err());
        assert_eq!(served(&settings), ["s/p/own", "", ""]);
        settings.allow("X").unwrap();
        assert_eq!(served(&settings), ["s/p/own", "s/p/b", ""]);
        settings.environments.insert("other".parse().unwrap());
        assert_eq!(served(&settings), ["s/p/own", "", ""]);
    }

    #[test]
    fn default_name_has_one_reading_whatever_is_deployed() {
        let environments = ["prod", "prod.eu", "dev"].map(|name| name.parse().unwrap()).into();
        let names = names(Hosts { environments, ..Hosts::default() }, &[("*.*.x", "dev")]);
        for (host, service) in [
            ("web.shop.prod", "shop/prod/web"),
            ("web.shop.prod.localhost", "shop/prod/web"),
            ("web.shop.prod.dev.example.com", "shop/prod/web"),
            ("web.shop.prod.eu", "shop/prod.eu/web"),
            ("api.v2.shop.prod", "v2.shop/prod/api"),
            ("web.shop.prod.x", "shop/prod/web"),
            ("web.shop.x", "shop/dev/web"),
            ("shop.prod", ""),
            ("web.shop.staging", ""),
        ] {
            assert_eq!(found(&names, host, "/"), service, "{host}");
        }
    }
}

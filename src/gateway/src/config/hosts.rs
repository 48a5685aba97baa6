//! The hosts that a gateway serves. They come only from the gateway's own configuration. Neither a
//! server nor a pipeline file can add a host.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::certificate::HostName;
use swell_values::{ids::EnvironmentName, service::ServiceKey};

/// The services that a request can reach by its host. The default is none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hosts {
    /// Maps each full host name, in lower case, to its services by path prefix. The empty prefix
    /// covers the whole host.
    pub named: BTreeMap<String, BTreeMap<String, ServiceKey>>,
    /// Every service of these environments is served under its [`ServiceKey::host_prefix`].
    pub environments: BTreeSet<EnvironmentName>,
    /// Whether every environment is treated as listed in `environments`, including those created
    /// later.
    pub all_environments: bool,
}

impl Hosts {
    /// Routes `host`, optionally followed by a path, to `service`. Both are unparsed input from an
    /// operator.
    ///
    /// # Errors
    /// A message that says what is wrong and how to correct it.
    pub fn name(&mut self, host: &str, service: &str) -> Result<(), String> {
        let (name, path) = host.split_at(host.find('/').unwrap_or(host.len()));
        let invalid = || {
            format!(
                "`{host}` is not a host name; write one such as shop.example.com or \
                 shop.example.com/api, without scheme, port or `*`"
            )
        };
        let name = name.parse::<HostName>().map_err(|_| invalid())?;
        if !is_plain(path) || path.contains(['*', '?', '%', ' ']) {
            return Err(invalid());
        }

        let service = service
            .parse()
            .map_err(|error| format!("the service for the host {host} is invalid: {error}"))?;
        match self
            .named
            .entry(name.to_string())
            .or_default()
            .insert(path.trim_end_matches('/').to_owned(), service)
        {
            Some(_) => Err(format!("the host {host} is configured twice; remove one entry")),
            None => Ok(()),
        }
    }

    /// Returns the service configured for the longest prefix of `path` at `host`. Prefixes match
    /// whole segments: `/api` matches `/api/x`, but not `/apis`.
    ///
    /// If a host is routed by path, a path with `..` matches nothing. The service would resolve
    /// such a path to one outside its own prefix.
    pub fn service_of(&self, host: &str, path: &str) -> Option<&ServiceKey> {
        let is_below = |prefix: &str| {
            prefix.is_empty()
                || path
                    .strip_prefix(prefix)
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let paths = self
            .named
            .get(host)
            .filter(|paths| paths.keys().all(String::is_empty) || is_plain(path))?;
        paths.iter().rev().find(|(prefix, _)| is_below(prefix)).map(|(_, service)| service)
    }

    /// Whether `service` is served under its [`ServiceKey::host_prefix`].
    pub fn serves_prefix_of(&self, service: &ServiceKey) -> bool {
        self.all_environments || self.environments.contains(&service.environment)
    }
}

/// Whether `path` has no segment `..`, in any spelling that a server may understand.
fn is_plain(path: &str) -> bool {
    let path =
        path.to_ascii_lowercase().replace("%2e", ".").replace("%2f", "/").replace("%5c", "/");
    !path.split(['/', '\\', ';']).any(|segment| segment == "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_path_that_ends_at_a_slash_takes_the_request() {
        let mut hosts = Hosts::default();
        for (host, service) in
            [("a", "web"), ("a/api", "api"), ("a/api/v2/", "next"), ("b/public", "files")]
        {
            hosts.name(host, &format!("shop/prod/{service}")).unwrap_or_default();
        }

        let of = |(host, path)| hosts.service_of(host, path).map_or("", |key| key.service.as_str());
        assert_eq!(
            ["/", "/apis", "/api", "/api/v1", "/api/v2"].map(|path| of(("a", path))),
            ["web", "web", "api", "api", "next"]
        );

        let paths =
            ["/public/x", "/", "/public/../admin", "/public/%2E%2e%2Fadmin", "/public/..;/admin"];
        assert_eq!(paths.map(|path| of(("b", path))), ["files", "", "", "", ""]);
    }

    #[test]
    fn host_that_could_never_match_or_is_named_twice_is_refused() {
        let mut hosts = Hosts::default();
        assert_eq!(hosts.name("Shop.Example.com.", "shop/prod/web"), Ok(()));
        for bad in ["shop.example.com", "", "*.example.com", "a:80", "http://a", "a..b"] {
            assert!(hosts.name(bad, "shop/prod/web").is_err(), "{bad}");
        }
        assert!(
            hosts
                .name("a", "web.shop.prod")
                .is_err_and(|why| why.contains("PIPELINE/ENVIRONMENT/SERVICE"))
        );
    }
}

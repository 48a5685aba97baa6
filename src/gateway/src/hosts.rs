//! The hosts that a gateway answers for, from its own configuration: nothing that a server sends or a pipeline file says adds one.
//! Knows nothing of routes.

use std::collections::{BTreeMap, BTreeSet};

use swell_model::{ids::EnvironmentName, routing::table::ServiceKey};

/// The services that a request can reach by its host. The default is none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hosts {
    /// Whole host names in lower case, each with its service.
    pub named: BTreeMap<String, ServiceKey>,
    /// Every service of these is served under its [`ServiceKey::host_prefix`].
    pub environments: BTreeSet<EnvironmentName>,
    /// The same for every environment, also those that are created later.
    pub all_environments: bool,
}

impl Hosts {
    /// Lets `host` lead to `service`, both as an operator wrote them.
    ///
    /// # Errors
    /// What is wrong, and what to write.
    pub fn name(&mut self, host: &str, service: &str) -> Result<(), String> {
        let name = host.trim_end_matches('.').to_ascii_lowercase();
        let is_label = |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        if !name.split('.').all(is_label) {
            return Err(format!("`{host}` is not a host name; write one such as shop.example.com, without scheme, port or `*`"));
        }
        let service = service.parse().map_err(|error| format!("the host {host} leads nowhere: {error}"))?;
        match self.named.insert(name, service) {
            Some(_) => Err(format!("the host {host} is named twice; remove one")),
            None => Ok(()),
        }
    }

    /// Whether `service` is served under its [`ServiceKey::host_prefix`].
    pub fn serves_prefix_of(&self, service: &ServiceKey) -> bool {
        self.all_environments || self.environments.contains(&service.environment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_that_could_never_match_or_is_named_twice_is_refused() {
        let mut hosts = Hosts::default();
        assert_eq!(hosts.name("Shop.Example.com.", "shop/prod/web"), Ok(()));
        for bad in ["shop.example.com", "", "*.example.com", "a:80", "http://a", "a..b"] {
            assert!(hosts.name(bad, "shop/prod/web").is_err(), "{bad}");
        }
        assert!(hosts.name("a", "web.shop.prod").is_err_and(|why| why.contains("PIPELINE/ENVIRONMENT/SERVICE")));
    }
}

//! The addresses that a deployment's programs are told, as `${url}` and `${domain}`.
//!
//! The servers fill them into the settings that a target is sent. An instance therefore keeps the
//! address that it started with, and so does its probe.

use serde::{Deserialize, Serialize};
use swell_pipeline_file::{PipelineFile, Service, Variable, expand_some, names_address};
use swell_values::{
    ids::{DeploymentId, ServiceName},
    service::ServiceKey,
};

/// Where users reach the services of a deployment. No URL ends with a slash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicAddresses {
    /// The URL of each service that has a domain of its own, the oldest domain first.
    pub named: Vec<(ServiceName, String)>,
    /// The URL of any other service, with [`Self::ANY_SERVICE`] in the place of its name.
    pub others: Option<String>,
}

impl PublicAddresses {
    /// A placeholder for a service's name in `others`.
    pub const ANY_SERVICE: &str = "*";

    /// Whether no service has an address.
    pub fn is_empty(&self) -> bool {
        self.named.is_empty() && self.others.is_none()
    }

    /// Fills the addresses into `settings`, those of the service or task `name` of `file`. Gives an
    /// HTTP probe the host that users send.
    pub fn fill(
        &self,
        deployment: &DeploymentId,
        file: &PipelineFile,
        name: &ServiceName,
        settings: &mut Service,
    ) {
        let mut public = Vec::new();
        if !deployment.pipeline.is_accessory() {
            public.extend(file.public_services());
        }
        let url_of = |meant: &Option<ServiceName>| {
            self.url(deployment, self.subject(&public, meant.as_ref().unwrap_or(name)))
        };

        // A service without an address of its own is called by other names, and may accept only
        // those. It gets the public one only if it asks for that.
        let is_told = settings.texts().any(|text| names_address(text));
        let has_own = public.contains(&name) && self.own_url(name).is_some();
        if (is_told || has_own) && settings.health.host.is_none() && settings.speaks_http() {
            settings.health.host = Some(host_in(&url_of(&None)).to_owned());
        }

        for text in settings.texts_mut() {
            *text = expand_some(text, |variable| match variable {
                Variable::Url(meant) => Some(url_of(meant)),
                Variable::Domain(meant) => Some(host_in(&url_of(meant)).to_owned()),
                _ => None,
            });
        }
    }

    /// The service whose address is used for `meant`. A worker, or a service behind a proxy,
    /// has the address of the deployment as a whole.
    fn subject<'n>(
        &'n self,
        public: &[&'n ServiceName],
        meant: &'n ServiceName,
    ) -> &'n ServiceName {
        if public.contains(&meant) && self.own_url(meant).is_some() {
            return meant;
        }
        let oldest = self.named.iter().map(|(name, _)| name).find(|name| public.contains(name));
        let own = public.iter().copied().find(|name| *name == meant);
        oldest.or(own).or(public.first().copied()).unwrap_or(meant)
    }

    fn own_url(&self, service: &ServiceName) -> Option<String> {
        if let Some((_, url)) = self.named.iter().find(|(name, _)| name == service) {
            return Some(url.clone());
        }
        // With a dot, the host would be read as that of another pipeline's service.
        if service.as_str().contains('.') {
            return None;
        }
        Some(self.others.as_ref()?.replacen(Self::ANY_SERVICE, service.as_str(), 1))
    }

    /// Until a service has an address, it gets a name that leads nowhere.
    fn url(&self, deployment: &DeploymentId, service: &ServiceName) -> String {
        self.own_url(service).unwrap_or_else(|| {
            let pipeline = deployment.pipeline.owner();
            let environment = deployment.environment.clone();
            let key = ServiceKey { pipeline, environment, service: service.clone() };
            format!("http://{}", key.host_prefix())
        })
    }
}

/// The host of `url`, without its port.
fn host_in(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split([':', '/']).next().unwrap_or(rest)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_values::testing::name;

    use super::*;

    const FILE: &str = r#"
        service.web = { image = "a", health.http = "/", env.A = "${url} ${domain} ${url.api}" }
        service.api = { image = "b", health.http = "/" }
        service.worker = { image = "c", env.A = "${url} $${url} ${zone}" }
        service.hidden = { image = "d", health.http = "/", proxy.internal = true }
        accessory.mail = { image = "e", env.A = "${domain}" }
    "#;

    fn addresses() -> PublicAddresses {
        PublicAddresses {
            named: vec![(name("web"), "https://shop.example:8443/eu".to_owned())],
            others: Some("https://*.shop.apps.example".to_owned()),
        }
    }

    fn filled(addresses: &PublicAddresses, service: &str) -> Service {
        let file = PipelineFile::parse(FILE).unwrap();
        let mut settings = file.service[&name::<ServiceName>(service)].clone();
        let deployment = DeploymentId::new(&name("shop"), &name("live"));
        addresses.fill(&deployment, &file, &name(service), &mut settings);
        settings
    }

    #[test]
    fn public_service_is_told_its_own_address_and_is_probed_with_it() {
        let web = filled(&addresses(), "web");
        let expected = "https://shop.example:8443/eu shop.example https://api.shop.apps.example";
        assert_eq!(web.env["A"], expected);
        assert_eq!(web.health.host.unwrap(), "shop.example");
        assert_eq!(filled(&addresses(), "api").health.host.unwrap(), "api.shop.apps.example");
    }

    #[test]
    fn worker_is_told_the_first_domain_and_keeps_its_other_variables() {
        let worker = filled(&addresses(), "worker");
        assert_eq!(worker.env["A"], "https://shop.example:8443/eu $${url} ${zone}");
    }

    #[test]
    fn internal_service_that_knows_no_public_address_is_not_probed_with_one() {
        assert_eq!(filled(&addresses(), "hidden").health.host, None);
    }

    #[test]
    fn service_without_any_address_is_probed_with_the_name_that_it_is_told() {
        let web = filled(&PublicAddresses::default(), "web");
        assert_eq!(web.env["A"], "http://web.shop.live web.shop.live http://api.shop.live");
        assert_eq!(web.health.host.unwrap(), "web.shop.live");
    }

    #[test]
    fn accessory_is_told_the_address_of_its_application() {
        let file = PipelineFile::parse(FILE).unwrap().of_accessory(&name("mail"), &name("live"));
        let file = file.unwrap();
        let mut mail = file.service.values().next().unwrap().clone();
        let deployment = DeploymentId::new(&name("shop+mail"), &name("live"));
        addresses().fill(&deployment, &file, &name("mail"), &mut mail);
        assert_eq!(mail.env["A"], "shop.example");
    }
}

//! The names of the services that gateways route to.

use std::{collections::BTreeSet, fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::ids::{
    DeploymentId, EnvironmentName, IdError, NAME_BYTES_MAX, PipelineName, ServiceName,
};

/// A service of a pipeline in an environment, to which gateways route. Written
/// `shop/production/web`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceKey {
    pub pipeline: PipelineName,
    pub environment: EnvironmentName,
    pub service: ServiceName,
}

impl ServiceKey {
    /// The host name under which the environment's gateways serve this service, such as
    /// `web.shop.production`. It also matches as a prefix, as in `web.shop.production.example.com`.
    pub fn host_prefix(&self) -> String {
        format!("{}.{}.{}", self.service, self.pipeline, self.environment)
    }

    /// The host name that other pipelines call. Its suffix keeps it from shadowing a site's names.
    pub fn internal_host(&self) -> String {
        format!("{}.{}.swell.internal", self.service, self.pipeline)
    }

    /// The pipeline and the environment.
    pub fn deployment(&self) -> DeploymentId {
        DeploymentId::new(&self.pipeline, &self.environment)
    }

    /// Reads `SERVICE.PIPELINE`. The service is always one label, so that there is one reading.
    pub fn of_labels(labels: &str, environment: &EnvironmentName) -> Option<Self> {
        let (service, pipeline) = labels.split_once('.')?;
        Some(Self {
            pipeline: pipeline.parse().ok()?,
            environment: environment.clone(),
            service: service.parse().ok()?,
        })
    }

    /// Reads a host that begins with a [`Self::host_prefix`]. The pipeline ends at the first name
    /// of an environment. The result does not depend on what is deployed, so no pipeline can take
    /// a host through the dots in its name.
    pub fn of_host(host: &str, environments: &BTreeSet<String>) -> Option<Self> {
        let (service, rest) = host.split_once('.')?;
        for pipeline in leading_names(rest) {
            let after = rest.get(pipeline.len() + 1..)?;
            let longest = leading_names(after).filter(|name| environments.contains(*name)).last();
            if let Some(environment) = longest {
                return Some(Self {
                    pipeline: pipeline.parse().ok()?,
                    environment: environment.parse().ok()?,
                    service: service.parse().ok()?,
                });
            }
        }
        None
    }
}

/// The first label of `host`, then its first two, and so on while they are short enough for a name.
fn leading_names(host: &str) -> impl Iterator<Item = &str> {
    let ends = host.match_indices('.').map(|(dot, _)| dot).chain([host.len()]);
    ends.take_while(|end| *end <= NAME_BYTES_MAX).map(|end| &host[..end])
}

impl FromStr for ServiceKey {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let error = || IdError {
            text: text.to_owned(),
            expected: "a service, written `PIPELINE/ENVIRONMENT/SERVICE`",
        };
        let parts: Vec<&str> = text.splitn(4, '/').collect();
        let [pipeline, environment, service] = parts[..] else {
            return Err(error());
        };
        Ok(Self {
            pipeline: pipeline.parse().map_err(|_| error())?,
            environment: environment.parse().map_err(|_| error())?,
            service: service.parse().map_err(|_| error())?,
        })
    }
}

impl fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.pipeline, self.environment, self.service)
    }
}

impl Serialize for ServiceKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ServiceKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

/// The services that a gateway routes to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServedServices {
    /// Every service of every environment.
    All,
    /// Every service of these environments.
    Environments(BTreeSet<EnvironmentName>),
    /// Only these services, whether or not they are deployed.
    Only(BTreeSet<ServiceKey>),
}

impl ServedServices {
    /// Whether every service of `environment` is included.
    pub fn covers(&self, environment: &EnvironmentName) -> bool {
        match self {
            ServedServices::All => true,
            ServedServices::Environments(environments) => environments.contains(environment),
            ServedServices::Only(_) => false,
        }
    }

    /// Whether any service of `deployment` is included.
    pub fn touches(&self, deployment: &DeploymentId) -> bool {
        match self {
            ServedServices::Only(services) => {
                services.iter().any(|service| service.deployment() == *deployment)
            }
            _ => self.covers(&deployment.environment),
        }
    }

    /// Whether requests for `service` may come to the gateway.
    pub fn contains(&self, service: &ServiceKey) -> bool {
        match self {
            ServedServices::All => true,
            ServedServices::Environments(environments) => {
                environments.contains(&service.environment)
            }
            ServedServices::Only(services) => services.contains(service),
        }
    }
}

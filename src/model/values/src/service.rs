//! The names of the services that gateways route to.

use std::{collections::BTreeSet, fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::ids::{EnvironmentName, IdError, PipelineName, ServiceName};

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

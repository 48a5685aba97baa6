//! The API's views of domains, addresses and maintenance, and the requests that change them.

use serde::{Deserialize, Serialize};
use swell_records::domain::Maintenance;
use swell_values::{
    ids::{EnvironmentName, PipelineName},
    service::ServiceKey,
};
use utoipa::{IntoParams, ToSchema};

use crate::access::certificate::{AuthorityRequest, CertificateView};

/// A name under which gateways serve users.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DomainView {
    /// The host in ASCII, with its path. A base domain begins with `*.*.`.
    pub domain: String,
    /// What answers the requests, in words.
    pub leads_to: String,
    pub environment: String,
    /// The service that users end up at, as `PIPELINE/ENVIRONMENT/SERVICE`. Null for a base domain.
    pub service: Option<String>,
    /// The domain to which users are redirected.
    pub redirect: Option<String>,
    /// The address of the domain. Null if no gateway serves it.
    pub url: Option<String>,
    /// Names of the gateways that are set to serve the domain.
    pub gateways: Vec<String>,
    /// The certificate that the cluster orders for the host.
    pub certificate: Option<CertificateView>,
    /// Whether gateways kept the domain through a restore, and nobody has added it again.
    pub kept: bool,
    /// Why the domain needs attention, and what to do.
    pub problem: Option<String>,
}

/// Selects domains.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DomainFilter {
    /// Returns only the domains of this pipeline.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Returns only the domains in this environment.
    #[param(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of items, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

/// A new domain. It needs exactly one of `service`, `redirect` and `base_of`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddDomain {
    /// A host with an optional path, such as `shop.example.com/api` or `*.example.com`.
    pub domain: String,
    /// The service that gets the requests, as `PIPELINE/ENVIRONMENT/SERVICE`.
    #[schema(value_type = Option<String>)]
    pub service: Option<ServiceKey>,
    /// Another domain of the cluster, to which users are redirected.
    pub redirect: Option<String>,
    /// The environment whose services each get the name `SERVICE.PIPELINE.DOMAIN`.
    #[schema(value_type = Option<String>)]
    pub base_of: Option<EnvironmentName>,
    /// Whether to take the name from its present target.
    #[serde(default)]
    pub replace: bool,
    /// Whether the name may have hosts in common with another deployment.
    #[serde(default)]
    pub share: bool,
    /// The authority to order the certificate from, whose terms this accepts. Default: that of the
    /// cluster's newest certificate, if there is one.
    pub certificate: Option<AuthorityRequest>,
    /// Whether to order no certificate.
    #[serde(default)]
    pub no_certificate: bool,
}

/// Where users reach a deployment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AddressesView {
    /// The deployed services that speak HTTP or have a domain.
    pub services: Vec<ServiceAddresses>,
    /// Set while users get the maintenance page.
    pub maintenance: Option<MaintenanceView>,
}

/// Where users reach one service.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ServiceAddresses {
    /// Name of the service.
    pub service: String,
    /// Up to five addresses, the best first. That of a wildcard has a `*`.
    pub urls: Vec<String>,
    /// Set if other services can call this one by name.
    pub calls: Option<CallsView>,
    /// Sentences about settings of the service that a gateway does not follow.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// How other services call a service.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CallsView {
    /// The address that works in the private networks of its own pipeline and of its callers.
    pub url: String,
    /// Whether gateways hide the service from the public.
    pub internal: bool,
    /// The other pipelines that may call it.
    pub callers: Vec<String>,
    /// The addresses and ports of the gateways that carry the calls.
    pub gateways: Vec<String>,
    /// Why some calls cannot work, each with its remedy.
    pub problems: Vec<String>,
}

/// The page that users get in place of a deployment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MaintenanceView {
    /// The text that users see.
    pub message: String,
    /// Who turned maintenance on, or the gateway that kept it through a restore.
    pub by: String,
    /// Time of that, in milliseconds since 1970.
    pub at: u64,
}

impl From<Maintenance> for MaintenanceView {
    fn from(page: Maintenance) -> Self {
        Self { message: page.message, by: page.by.to_string(), at: page.at.0 }
    }
}

/// A request to turn maintenance on.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartMaintenance {
    /// One line of up to 500 bytes, which users see.
    pub message: Option<String>,
}

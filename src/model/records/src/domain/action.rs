//! The commands for domains and maintenance.

use serde::{Deserialize, Serialize};
use swell_values::{ids::DeploymentId, service::ServedServices};

use super::{DomainName, Frontend, Site, Sites};
use crate::certificate::Authority;

/// Actions on domains and maintenance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DomainAction {
    /// Adds or moves a domain: `domain.added`, `certificate.requested`.
    Add(Box<NewDomain>),
    /// Removes a domain: `domain.removed`, `certificate.removed`.
    Remove { name: DomainName },
    /// Turns maintenance on, or changes its message: `environment.maintenance-started`.
    StartMaintenance { deployment: DeploymentId, message: Option<String> },
    /// Turns maintenance off, if it is on: `environment.maintenance-ended`.
    EndMaintenance { deployment: DeploymentId },
    /// Records a gateway's frontend, or that it has none. Appends no event. Proposed by the
    /// gateway's session.
    RecordFrontend { gateway: String, serves: ServedServices, frontend: Option<Box<Frontend>> },
    /// Lets a gateway keep the `sites` that it got before a restore, at `index` of `generation`.
    /// Appends no event. Proposed by the gateway's session.
    Keep { gateway: String, generation: u64, index: u64, sites: Sites },
}

/// A request for a domain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewDomain {
    pub site: Site,
    /// Whether the name may be taken from its present target.
    pub replaces: bool,
    /// Whether the name may have hosts in common with the names of other owners.
    pub shares: bool,
    pub certificate: CertificateChoice,
}

/// Whether a certificate is ordered for a new domain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CertificateChoice {
    /// Ordered if the host needs one, and the cluster has an authority.
    Automatic,
    Never,
    From(Authority),
}

//! The reasons for which a command on a domain is refused.

use serde::{Deserialize, Serialize};

use super::{DomainName, Site};

/// Why a domain cannot be added or removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum DomainRejection {
    #[error("{} already leads to {}", .0.name, .0.target)]
    Taken(Site),
    #[error("the name overlaps with {}, which leads to {}", .0.name, .0.target)]
    Overlaps(Site),
    #[error("the settings of gateway {gateway} give {} to {}", .site.name, .site.target)]
    OnGateway { gateway: String, site: Site },
    #[error("{from} redirects to {to}")]
    RedirectedTo { from: DomainName, to: DomainName },
}

impl DomainRejection {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Taken(_) => "domain_taken",
            Self::Overlaps(_) | Self::OnGateway { .. } => "domain_overlaps",
            Self::RedirectedTo { .. } => "domain_in_use",
        }
    }
}

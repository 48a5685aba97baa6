//! The API's view of the certificates of hosts. It has no key, sealed or not.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use swell_model::{certificate::HostCertificate, units::Timestamp};

/// The certificate of one host name.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CertificateView {
    pub host: String,
    /// The environment whose gateways get it.
    pub environment: String,
    /// The only gateways that get it. Empty for all that serve the host.
    pub gateways: BTreeSet<String>,
    /// The URL of the ACME directory.
    pub authority: String,
    pub state: CertificateState,
    /// End of the present certificate, in milliseconds since 1970. Null before the first one.
    pub expires_at: Option<u64>,
    /// Time of the next order, likewise.
    pub next_order_at: u64,
    /// The reason for which the last order failed. Null if it did not.
    pub failure: Option<String>,
}

/// The state of a host's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CertificateState {
    /// A certificate was asked for, or is due for renewal.
    Ordering,
    Valid,
    /// The last order failed. An earlier certificate stays in use.
    Failing,
}

impl CertificateState {
    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ordering => "ordering",
            Self::Valid => "valid",
            Self::Failing => "failing",
        }
    }
}

impl CertificateView {
    /// The view of `certificate` at `now`.
    pub fn of(certificate: HostCertificate, now: Timestamp) -> Self {
        let due_at = certificate.due_at();
        let HostCertificate { host, settings, issued, is_requested, failure, .. } = certificate;
        let state = match &failure {
            Some(_) => CertificateState::Failing,
            None if is_requested || due_at <= now => CertificateState::Ordering,
            None => CertificateState::Valid,
        };
        Self {
            host: host.to_string(),
            environment: settings.environment.to_string(),
            gateways: settings.gateways,
            authority: settings.authority.directory,
            state,
            expires_at: issued.map(|issued| issued.not_after.0),
            next_order_at: due_at.max(now).0,
            failure: failure.map(|failure| failure.why),
        }
    }
}

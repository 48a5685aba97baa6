//! The API's view of the certificates of hosts. It never includes a private key, not even an
//! encrypted one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_records::certificate::{Authority, HostCertificate, HostName};
use swell_values::{
    ids::{EnvironmentName, SecretName},
    units::Timestamp,
};
use utoipa::ToSchema;

use crate::open::Open;

/// The certificate of one host name.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CertificateView {
    pub host: String,
    /// The environment whose gateways get the certificate.
    pub environment: String,
    /// The only gateways that get the certificate. If empty, all gateways that serve the host get
    /// it.
    pub gateways: BTreeSet<String>,
    /// The URL of the ACME directory.
    pub authority: String,
    #[schema(value_type = CertificateState)]
    pub state: Open<CertificateState>,
    /// Expiry of the current certificate, in milliseconds since 1970. Null until the first one is
    /// issued.
    pub expires_at: Option<u64>,
    /// Time of the next order, in milliseconds since 1970.
    pub next_order_at: u64,
    /// Why the last order failed. Null if it did not fail.
    pub failure: Option<String>,
}

/// The state of a host's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum CertificateState {
    /// A certificate was requested, or is due for renewal.
    Ordering,
    Valid,
    /// The last order failed. An earlier certificate stays in use.
    Failing,
}

impl CertificateState {
    /// The state's stable name in the API.
    pub fn name(self) -> &'static str {
        self.into()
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
            state: Open::Known(state),
            expires_at: issued.map(|issued| issued.not_after.0),
            next_order_at: due_at.max(now).0,
            failure: failure.map(|failure| failure.why),
        }
    }
}

const ORDER_HINT: &str = "the host's DNS name must lead to port 80 of gateways that serve it and have `https`; to try again now, repeat `swell domain add` or `swell cert add`";

const AUTHORITY_HINT: &str = "the servers must reach the authority; if the system does not trust its HTTPS, pass --authority-ca FILE";

/// The hint for an order that failed with the message `why`.
pub fn order_hint(why: &str) -> &'static str {
    if why.starts_with(swell_records::certificate::AUTHORITY_UNREACHABLE) {
        AUTHORITY_HINT
    } else {
        ORDER_HINT
    }
}

/// A request for a certificate. Sending it accepts the certificate authority's terms of service.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CertificateRequest {
    #[schema(value_type = String)]
    pub host: HostName,
    /// The environment whose gateways get the certificate, if they serve the host.
    #[schema(value_type = String)]
    pub environment: EnvironmentName,
    /// If given, only the gateways with these names get the certificate.
    #[serde(default)]
    pub gateways: BTreeSet<String>,
    /// The https URL of an ACME directory. Default: the cluster's default authority with its
    /// settings, or else Let's Encrypt.
    pub authority: Option<String>,
    /// PEM certificates with which the authority's https endpoint is verified. Default: the
    /// system's trust store.
    pub ca: Option<String>,
    /// Email address for the authority's notices.
    pub email: Option<String>,
    /// The key id of an external account binding.
    pub eab_key_id: Option<String>,
    /// Name of the secret that holds the key of that binding, in base64url.
    #[schema(value_type = Option<String>)]
    pub eab_secret: Option<SecretName>,
}

/// An ACME authority, and the details with which the cluster registers there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AuthorityRequest {
    /// The https URL of an ACME directory. Default: the cluster's default authority with its
    /// settings, or else Let's Encrypt.
    pub authority: Option<String>,
    /// PEM certificates with which the authority's https endpoint is verified. Default: the
    /// system's trust store.
    pub ca: Option<String>,
    /// Email address for the authority's notices.
    pub email: Option<String>,
    /// The key id of an external account binding.
    pub eab_key_id: Option<String>,
    /// Name of the secret that holds the key of that binding, in base64url.
    #[schema(value_type = Option<String>)]
    pub eab_secret: Option<SecretName>,
}

/// The ACME authority from which the cluster orders certificates unless a request names another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DefaultAuthorityView {
    /// The URL of the ACME directory. Null if the cluster has no default authority.
    pub authority: Option<String>,
    /// PEM certificates with which the authority's https endpoint is verified.
    pub ca: Option<String>,
    /// Email address for the authority's notices.
    pub email: Option<String>,
    /// The key id of an external account binding.
    pub eab_key_id: Option<String>,
}

impl From<Authority> for DefaultAuthorityView {
    fn from(Authority { directory, ca, email, binding }: Authority) -> Self {
        Self { authority: Some(directory), ca, email, eab_key_id: binding.map(|(id, _)| id) }
    }
}

//! The certificates with which gateways serve HTTPS to users. Unlike the certificates of machines,
//! they come from outside the cluster.

use std::sync::Arc;

use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs::{Ticketer, default_provider},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::ResolvesServerCert,
    sign::CertifiedKey,
};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use swell_values::units::Timestamp;

/// The reason for which a certificate cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum SiteError {
    #[error("no complete PEM certificate was found")]
    Chain,
    #[error("no unencrypted PEM private key was found")]
    Key,
    #[error("the private key does not belong to the certificate, or is of an unknown kind")]
    Mismatch,
    #[error("the certificate names no host; it needs a subject alternative name")]
    NoNames,
    #[error("failed to make a key: {0}")]
    Make(#[from] rcgen::Error),
}

/// A certificate with its issuers and its private key.
#[derive(Debug, Clone)]
pub struct SiteCertificate {
    pub key: Arc<CertifiedKey>,
    /// The host names that the certificate covers, in lower case. A wildcard begins with `*.`.
    pub names: Vec<String>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

impl SiteCertificate {
    /// Parses a chain and a key from PEM. Both may be the same text. Dates and issuers are not
    /// checked.
    pub fn parse(chain: &str, key: &str) -> Result<Self, SiteError> {
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| SiteError::Chain)?;
        let (_, leaf) = parse_x509_certificate(chain.first().ok_or(SiteError::Chain)?)
            .map_err(|_| SiteError::Chain)?;
        let alternatives = leaf
            .subject_alternative_name()
            .ok()
            .flatten()
            .into_iter()
            .flat_map(|found| &found.value.general_names);

        let name = |name: &GeneralName<'_>| {
            if let GeneralName::DNSName(name) = name {
                Some(name.to_ascii_lowercase())
            } else {
                None
            }
        };
        let names: Vec<String> = alternatives.filter_map(name).collect();
        if names.is_empty() {
            return Err(SiteError::NoNames);
        }

        let times = [leaf.validity().not_before, leaf.validity().not_after];
        let [not_before, not_after] = times.map(|time| {
            Timestamp(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000))
        });
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| SiteError::Key)?;
        let key = CertifiedKey::from_der(chain, key, &default_provider())
            .map_err(|_| SiteError::Mismatch)?;
        Ok(Self { key: Arc::new(key), names, not_before, not_after })
    }
}

/// Makes a P-256 key in PEM, and a signing request for `host` in DER.
pub fn key_and_request(host: &str) -> Result<(String, Vec<u8>), SiteError> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.distinguished_name = DistinguishedName::new();
    Ok((key.serialize_pem(), params.serialize_request(&key)?.der().to_vec()))
}

/// TLS 1.2 and 1.3 with HTTP/2 and HTTP/1.1. Sessions are resumed by tickets, whose keys exist only
/// in this process.
pub fn server_config(
    certificates: Arc<dyn ResolvesServerCert>,
) -> Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?;
    let mut config = builder.with_no_client_auth().with_cert_resolver(certificates);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    config.ticketer = Ticketer::new()?;
    Ok(config)
}

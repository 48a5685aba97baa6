//! Parses untrusted certificates, and verifies the certificates of servers.

use std::time::Duration;

use rustls::{
    CertificateError, RootCertStore,
    client::verify_server_cert_signed_by_trust_anchor,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};
use swell_records::{authority::AUTHORITIES_KEPT, identity::Claims};
use swell_values::{digest::Digest, principal::Role};
use x509_parser::parse_x509_certificate;

use crate::error::IdentityError;

/// The public key of a certificate, which a TLS handshake proves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKey {
    /// The encoded `SubjectPublicKeyInfo` in DER.
    pub(crate) der: Vec<u8>,
    /// The hash that identifies the key in the replicated state.
    pub hash: Digest,
}

impl PublicKey {
    /// Reads the key with the same parser that the handshake used, so that a certificate cannot
    /// show different keys to different parsers.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        Ok(Self::new(ParsedCertificate::try_from(certificate)?.subject_public_key_info().to_vec()))
    }

    /// Reads the key of the first certificate in `pem`.
    pub fn of_pem(pem: &str) -> Result<Self, IdentityError> {
        Self::of(
            &CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| IdentityError::Foreign)?,
        )
    }

    pub(crate) fn new(der: Vec<u8>) -> Self {
        Self { hash: Digest::of(&der), der }
    }

    /// Whether the CA certifies keys of this kind. Only P-256 is accepted, so that a joining
    /// machine cannot choose a weak or an expensive key.
    pub fn is_certifiable(&self) -> bool {
        use rcgen::PublicKeyData as _;
        rcgen::SubjectPublicKeyInfo::from_der(&self.der)
            .is_ok_and(|key| key.algorithm() == &rcgen::PKCS_ECDSA_P256_SHA256)
    }
}

/// Reads a certificate's subject without checking its signature. `None` if the subject is not in
/// Groundswell's format.
pub fn claims(certificate: &CertificateDer<'_>) -> Option<Claims> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let subject = parsed.subject();
    let role = subject.iter_organizational_unit().next()?.as_str().ok()?;
    let name = subject.iter_common_name().next()?.as_str().ok()?.to_owned();
    let generation =
        subject.iter_organization().next()?.as_str().ok()?.rsplit(' ').next()?.parse().ok()?;
    Some(Claims {
        role: Role::JOINING.into_iter().find(|known| known.name() == role)?,
        name,
        generation,
    })
}

/// Checks that `leaf` is a server's certificate from the CA whose key has the hash `authority`, or
/// from a successor of that CA. Dates are not compared with a clock: docs/adr/0019 says why.
pub(crate) fn verify_server(
    leaf: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    authority: Digest,
) -> Result<(), rustls::Error> {
    let is_trusted =
        |issuer: &CertificateDer<'_>| PublicKey::of(issuer).is_ok_and(|key| key.hash == authority);
    let trusted = issuers
        .iter()
        .take(AUTHORITIES_KEPT)
        .position(is_trusted)
        .ok_or(CertificateError::UnknownIssuer)?;
    let mut roots = RootCertStore::empty();
    roots.add(issuers[trusted].clone())?;

    let (_, parsed) = parse_x509_certificate(leaf).map_err(|_| CertificateError::BadEncoding)?;
    let issued_at = UnixTime::since_unix_epoch(Duration::from_secs(
        parsed.validity().not_before.timestamp().unsigned_abs(),
    ));
    let algorithms = default_provider().signature_verification_algorithms.all;

    // This requires the usage `serverAuth`, which the CA gives only to servers.
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(leaf)?,
        &roots,
        &issuers[..trusted],
        issued_at,
        algorithms,
    )
}

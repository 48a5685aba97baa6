//! The cluster's CA: creates it, replaces it, and signs certificates with it. The caller decides
//! who may have a certificate.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SerialNumber,
    SubjectPublicKeyInfo,
};
use swell_records::{
    authority::{AUTHORITIES_KEPT, Authority},
    identity::Claims,
};
use swell_system::clock::unix_ms;
use swell_values::{digest::Digest, ids::TokenId, principal::Role, units::Timestamp};
use swell_wire::identity::{Credentials, certificate_lifetime};
use time::{Duration, OffsetDateTime};

use crate::{certificate::PublicKey, error::IdentityError, seal::SealKey, tokens::TokensError};

const SEALED_AS: &str = "key of the certificate authority";

/// Allowed clock lag of a client that checks certificate dates.
const CLOCK_SKEW: Duration = Duration::hours(1);

/// The lower bound for a certificate's issue time, in seconds since 1970. Whatever the clock says,
/// the time is clamped to the years 2001 to 3870, so that it lies within the CA's validity.
const EARLIEST: u64 = 1_000_000_000;
const LATEST: u64 = 60_000_000_000;

/// Creates a CA. The previous CA `before` signs it, so that clients that trust the previous one can
/// verify the new one.
pub(crate) fn create(
    seal_key: &SealKey,
    before: Option<&Authority>,
) -> Result<Authority, IdentityError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let hash = Digest::of(&key.subject_public_key_info());
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::CommonName, format!("Groundswell CA {}", TokenId::of(&hash)));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.use_authority_key_identifier_extension = true;

    let root = params.self_signed(&key)?.pem();
    let mut chain = vec![root.clone()];
    if let Some(before) = before {
        chain = vec![params.signed_by(&key, &issuer(before, seal_key)?)?.pem()];
        chain.extend(before.chain.iter().take(AUTHORITIES_KEPT - 1).cloned());
    }

    let number = before.map_or(1, |before| before.number + 1);
    let sealed_key = seal_key.seal(SEALED_AS, key.serialized_der())?;
    Ok(Authority {
        number,
        hash,
        root,
        chain,
        sealed_key,
        created_at: Timestamp(unix_ms()),
        replaced_at: Vec::new(),
    })
}

/// Issues a certificate for `key`. The returned credentials list no server addresses. `hosts` are
/// the names and addresses at which a server is reached.
pub(crate) fn certify(
    authority: &Authority,
    seal_key: &SealKey,
    key: &PublicKey,
    claims: &Claims,
    hosts: &[String],
) -> Result<Credentials, IdentityError> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, claims.name.as_str());
    params.distinguished_name.push(DnType::OrganizationalUnitName, claims.role.name());
    params
        .distinguished_name
        .push(DnType::OrganizationName, format!("Groundswell generation {}", claims.generation));

    let now = OffsetDateTime::UNIX_EPOCH
        + std::time::Duration::from_secs((unix_ms() / 1000).clamp(EARLIEST, LATEST));
    params.not_before = now - CLOCK_SKEW;
    params.not_after = now + certificate_lifetime(claims.role).as_duration();

    let serial = TokenId::of(&key.hash).serial(getrandom::u64().map_err(TokensError::Random)?);
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

    let mut issuers = String::new();
    if claims.role == Role::Server {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        issuers = authority.chain.concat();
    }

    let leaf = params
        .signed_by(&SubjectPublicKeyInfo::from_der(&key.der)?, &issuer(authority, seal_key)?)?
        .pem();
    Ok(Credentials {
        chain: [leaf, issuers].concat(),
        authority: authority.root.clone(),
        authority_number: authority.number,
        servers: Vec::new(),
    })
}

fn issuer(
    authority: &Authority,
    seal_key: &SealKey,
) -> Result<Issuer<'static, KeyPair>, IdentityError> {
    let key = KeyPair::try_from(seal_key.open(SEALED_AS, &authority.sealed_key)?.as_slice())?;
    Ok(Issuer::from_ca_cert_pem(&authority.root, key)?)
}

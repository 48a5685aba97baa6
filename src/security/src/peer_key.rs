//! The key with which agents authenticate each other. No CA signs it. An agent announces the key's
//! hash in its session, and the servers pass the hash on to other agents. The key is separate from
//! the machine's key, so it gives no access to the servers.

use std::{path::Path, sync::Arc};

use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData as _};
use rustls::{
    CertificateError, ClientConfig, ServerConfig,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::{CertifiedKey, SingleCertAndKey},
};
use swell_values::digest::Digest;
use zeroize::Zeroizing;

use crate::{
    certificate::PublicKey,
    error::IdentityError,
    identity_files::{read, write},
    tls::{Trust, accepting, connecting},
};

const KEY_FILE: &str = "peer-key.pem";

/// An agent's key for connections with other agents. Cheap to clone.
#[derive(Clone)]
pub struct PeerKey {
    hash: Digest,
    pem: Arc<Zeroizing<String>>,
    certificate: Arc<SingleCertAndKey>,
}

impl PeerKey {
    /// Reads the key from the data directory, or creates a new one. Blocking.
    ///
    /// A key that is damaged or cannot be saved is not an error, because the next session announces
    /// whichever key the agent has.
    pub fn open(data: &Path) -> Result<Self, IdentityError> {
        let saved =
            read(data, KEY_FILE).ok().flatten().and_then(|pem| KeyPair::from_pem(&pem).ok());
        Self::of(&saved.map_or_else(|| Self::generate(data), Ok)?)
    }

    /// Reads what [`PeerKey::pem`] returned.
    pub fn from_pem(pem: &str) -> Result<Self, IdentityError> {
        Self::of(&KeyPair::from_pem(pem)?)
    }

    /// The private key, for the process that serves the peer port.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    fn of(pair: &KeyPair) -> Result<Self, IdentityError> {
        let chain = vec![CertificateParams::default().self_signed(pair)?.der().clone()];
        let certified = CertifiedKey::from_der(
            chain,
            PrivateKeyDer::Pkcs8(pair.serialize_der().into()),
            &default_provider(),
        )?;
        Ok(Self {
            hash: PublicKey::new(pair.subject_public_key_info()).hash,
            pem: Arc::new(Zeroizing::new(pair.serialize_pem())),
            certificate: Arc::new(certified.into()),
        })
    }

    fn generate(data: &Path) -> Result<KeyPair, IdentityError> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        write(data, KEY_FILE, &Zeroizing::new(pair.serialize_pem())).ok();
        Ok(pair)
    }

    /// SHA-256 of the public key.
    pub fn hash(&self) -> Digest {
        self.hash
    }

    /// The TLS configuration of the peer port. Every client must prove a key, which the caller then
    /// looks up.
    pub fn server_config(&self) -> ServerConfig {
        accepting(self.certificate.clone(), true)
    }

    /// The TLS configuration for connecting to the agent whose key has the hash `peer`.
    pub fn client_config(&self, peer: Digest) -> ClientConfig {
        connecting(PinnedKey(peer), |builder| {
            builder.with_client_cert_resolver(self.certificate.clone())
        })
    }
}

#[derive(Debug)]
struct PinnedKey(Digest);

impl Trust for PinnedKey {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        let is_pinned = PublicKey::of(leaf).is_ok_and(|key| key.hash == self.0);
        if is_pinned {
            Ok(())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }
}

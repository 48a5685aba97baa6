//! A machine's key and certificate, stored in `DATA/identity/`. The key never changes. A renewed
//! certificate takes effect with the next handshake.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData as _};
use rustls::{
    ClientConfig, SignatureScheme,
    client::ResolvesClientCert,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{ClientHello, ResolvesServerCert},
    sign::{CertifiedKey, SingleCertAndKey},
};
use serde::{Deserialize, Serialize};
use swell_records::identity::Claims;
use swell_system::clock::unix_ms;
use swell_values::{digest::Digest, units::Timestamp};
use swell_wire::identity::{Credentials, JoinAnswer, is_renewal_due};
use zeroize::Zeroizing;

use crate::{
    certificate::{PublicKey, claims},
    error::IdentityError,
    identity_files::{damaged, read, write},
    seal::SealKey,
    tls::{Trust, connecting},
};

const KEY_FILE: &str = "key.pem";
/// A machine has joined once this exists.
const CREDENTIALS_FILE: &str = "credentials.json";
/// Copies for other programs, such as curl and openssl.
const CHAIN_FILE: &str = "certificate.pem";
const AUTHORITY_FILE: &str = "ca.pem";

/// The key of a machine, with which it joins.
pub struct MachineKey {
    pair: KeyPair,
    /// The data directory. `None` if nothing is saved.
    data: Option<PathBuf>,
}

impl MachineKey {
    /// Reads the key from the data directory, or creates and saves one. Saving it first lets a join
    /// whose answer was lost be retried with the same key. Blocking.
    pub fn open(data: &Path) -> Result<Self, IdentityError> {
        if let Some(key) = Self::load(data)? {
            return Ok(key);
        }
        let key = Self { data: Some(data.to_owned()), ..Self::in_memory()? };
        write(data, KEY_FILE, &Zeroizing::new(key.pair.serialize_pem()))?;
        Ok(key)
    }

    /// Creates a key that is never saved, so that it and its identity last only as long as the
    /// process.
    pub fn in_memory() -> Result<Self, IdentityError> {
        Ok(Self { pair: KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?, data: None })
    }

    /// TLS for `POST /v1/join`: proves this key, and trusts the servers of the CA with the hash
    /// `authority`.
    pub fn client_config(&self, authority: Digest) -> Result<ClientConfig, IdentityError> {
        let own = self.with_chain(vec![
            CertificateParams::default().self_signed(&self.pair)?.der().clone(),
        ])?;
        Ok(connecting(authority, |builder| {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        }))
    }

    /// Saves the answer to the join, including the seal key if this machine is a server. Blocking.
    pub fn joined(self, answer: JoinAnswer) -> Result<Identity, IdentityError> {
        if let Some((seal_key, data)) = answer.seal_key.map(Zeroizing::new).zip(self.data.as_ref())
        {
            SealKey::from_hex(&seal_key)?.save(data)?;
        }
        let current = self.parse(Saved::now(answer.credentials))?;
        self.save(&current.saved)?;
        Ok(Identity::new(self, current))
    }

    pub(crate) fn public(&self) -> PublicKey {
        PublicKey::new(self.pair.subject_public_key_info())
    }

    fn load(data: &Path) -> Result<Option<Self>, IdentityError> {
        let Some(pem) = read(data, KEY_FILE)? else { return Ok(None) };
        Ok(Some(Self {
            pair: KeyPair::from_pem(&pem).map_err(|_| damaged(data, KEY_FILE))?,
            data: Some(data.to_owned()),
        }))
    }

    /// Pairs this key with `chain`. Fails if the first certificate belongs to another key.
    fn with_chain(
        &self,
        chain: Vec<CertificateDer<'static>>,
    ) -> Result<CertifiedKey, IdentityError> {
        Ok(CertifiedKey::from_der(
            chain,
            PrivateKeyDer::Pkcs8(self.pair.serialize_der().into()),
            &default_provider(),
        )?)
    }

    fn parse(&self, saved: Saved) -> Result<Current, IdentityError> {
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(saved.credentials.chain.as_bytes()).collect();
        let chain = chain.map_err(|_| IdentityError::Foreign)?;
        Ok(Current {
            claims: chain.first().and_then(claims).ok_or(IdentityError::Foreign)?,
            authority: PublicKey::of_pem(&saved.credentials.authority)?.hash,
            certified: Arc::new(self.with_chain(chain)?),
            saved,
        })
    }

    fn save(&self, saved: &Saved) -> Result<(), IdentityError> {
        let Some(data) = &self.data else { return Ok(()) };
        write(data, CHAIN_FILE, &saved.credentials.chain)?;
        write(data, AUTHORITY_FILE, &saved.credentials.authority)?;
        write(data, CREDENTIALS_FILE, &serde_json::json!(saved).to_string())
    }
}

#[derive(Serialize, Deserialize)]
struct Saved {
    credentials: Credentials,
    /// The time at which the credentials arrived, by this machine's clock.
    received_at: Timestamp,
}

impl Saved {
    fn now(credentials: Credentials) -> Self {
        Self { credentials, received_at: Timestamp(unix_ms()) }
    }
}

struct Current {
    saved: Saved,
    claims: Claims,
    authority: Digest,
    certified: Arc<CertifiedKey>,
}

/// The identity of a machine that has joined. Renewals also apply to its clones, and to TLS
/// configurations built from them.
#[derive(Clone)]
pub struct Identity(Arc<Shared>);

struct Shared {
    key: MachineKey,
    current: ArcSwap<Current>,
    saving: Mutex<()>,
}

impl Identity {
    fn new(key: MachineKey, current: Current) -> Self {
        Self(Arc::new(Shared {
            key,
            current: ArcSwap::from_pointee(current),
            saving: Mutex::default(),
        }))
    }

    /// Reads the identity from a data directory. `None` if the machine has not joined. Blocking.
    pub fn load(data: &Path) -> Result<Option<Self>, IdentityError> {
        let Some(text) = read(data, CREDENTIALS_FILE)? else { return Ok(None) };
        let key = MachineKey::load(data)?.ok_or_else(|| damaged(data, KEY_FILE))?;
        let current = serde_json::from_str(&text).ok().and_then(|saved| key.parse(saved).ok());
        Ok(Some(Self::new(key, current.ok_or_else(|| damaged(data, CREDENTIALS_FILE))?)))
    }

    /// The subject of the machine's certificate.
    pub fn claims(&self) -> Claims {
        self.0.current.load().claims.clone()
    }

    /// The public key, whose hash identifies the machine in the replicated state.
    pub fn public_key(&self) -> PublicKey {
        self.0.key.public()
    }

    /// The hash of the CA that the machine trusts.
    pub fn authority(&self) -> Digest {
        self.0.current.load().authority
    }

    /// The machine's certificate, its CA and the server addresses, as last received.
    pub fn credentials(&self) -> Credentials {
        self.0.current.load().saved.credentials.clone()
    }

    /// Whether the certificate is a day old and should be renewed.
    pub fn is_renewal_due(&self) -> bool {
        is_renewal_due(self.0.current.load().saved.received_at, Timestamp(unix_ms()))
    }

    /// Uses `credentials` from now on, even if they cannot be saved, so that a full disk does not
    /// lock the machine out. Blocking.
    pub fn renewed(&self, credentials: Credentials) -> Result<(), IdentityError> {
        let current = Arc::new(self.0.key.parse(Saved::now(credentials))?);
        let _saving = self.0.saving.lock();
        self.0.current.store(Arc::clone(&current));
        self.0.key.save(&current.saved)
    }

    /// The TLS configuration for the API of the cluster's servers. It accepts a server at any
    /// address.
    pub fn client_config(&self) -> ClientConfig {
        connecting(self.clone(), |builder| {
            builder.with_client_cert_resolver(Arc::new(self.clone()))
        })
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Identity").field(&self.claims()).finish()
    }
}

impl Trust for Identity {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        self.authority().check(leaf, issuers)
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.current.load().certified))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for Identity {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.current.load().certified))
    }
}

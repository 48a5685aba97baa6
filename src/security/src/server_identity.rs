//! The identity of a server. A server also has the seal key, so it can sign certificates for the
//! cluster, including its own.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{ClientConfig, ServerConfig, pki_types::CertificateDer};
use swell_records::{authority::Authority, identity::Claims};
use swell_wire::identity::{Credentials, JoinAnswer};

use crate::{
    authority,
    certificate::PublicKey,
    error::IdentityError,
    identity::{Identity, MachineKey},
    identity_files::{damaged, read, write},
    seal::SealKey,
    tls::{Trust, accepting, connecting},
};

/// The file with the cluster's first CA. The first server records the CA in the replicated state
/// from this file.
const FOUNDING_FILE: &str = "first-ca.json";

/// The identity of a server that has founded a cluster, was restored, or has joined.
#[derive(Clone)]
pub struct ServerIdentity {
    pub id: u64,
    /// The cluster's generation. Servers only talk to servers of the same generation, and joining
    /// servers inherit it.
    pub generation: u64,
    pub identity: Identity,
    pub seal_key: SealKey,
    data: PathBuf,
}

impl ServerIdentity {
    /// Makes the seal key and the CA of a new cluster, and certifies its first server. Blocking.
    pub fn found(data: &Path, id: u64) -> Result<Self, IdentityError> {
        let seal_key = SealKey::generate()?;
        let first = authority::create(&seal_key, None)?;
        write(data, FOUNDING_FILE, &serde_json::json!(first).to_string())?;
        Self::certify_offline(data, &first, seal_key, id, 1)
    }

    /// Sets up `data` as the data directory of server `id` in `generation`, after a restore or
    /// recovery. An existing key is kept. Blocking.
    pub fn certify_offline(
        data: &Path,
        authority: &Authority,
        seal_key: SealKey,
        id: u64,
        generation: u64,
    ) -> Result<Self, IdentityError> {
        let key = MachineKey::open(data)?;
        let credentials = authority::certify(
            authority,
            &seal_key,
            &key.public(),
            &Claims::of_server(id, generation),
            &[],
        )?;
        let identity = key.joined(JoinAnswer { credentials, seal_key: Some(seal_key.to_hex()) })?;
        Ok(Self { id, generation, identity, seal_key, data: data.to_owned() })
    }

    /// Reads the identity from a server's data directory. `None` if the server has neither founded
    /// nor joined a cluster. Blocking.
    pub fn load(data: &Path) -> Result<Option<Self>, IdentityError> {
        let Some(identity) = Identity::load(data)? else { return Ok(None) };
        let claims = identity.claims();
        let id = claims.server().ok_or(IdentityError::NoServer(claims.role))?;
        Ok(Some(Self {
            id,
            generation: claims.generation,
            identity,
            seal_key: SealKey::load(data)?,
            data: data.to_owned(),
        }))
    }

    /// The CA that [`found`](Self::found) made here, if it did. Blocking.
    pub fn first_authority(&self) -> Result<Option<Authority>, IdentityError> {
        let text = read(&self.data, FOUNDING_FILE)?;
        text.map(|text| serde_json::from_str(&text).map_err(|_| damaged(&self.data, FOUNDING_FILE)))
            .transpose()
    }

    /// Creates the CA that replaces `present`.
    pub fn next_authority(&self, present: &Authority) -> Result<Authority, IdentityError> {
        authority::create(&self.seal_key, Some(present))
    }

    /// Certifies the key of another machine. The caller adds the addresses of the servers.
    pub fn certify(
        &self,
        authority: &Authority,
        key: &PublicKey,
        claims: &Claims,
    ) -> Result<Credentials, IdentityError> {
        authority::certify(authority, &self.seal_key, key, claims, &[])
    }

    /// Renews this server's own certificate for the names and addresses `hosts`. Needs no other
    /// server. Blocking.
    pub fn renew(&self, authority: &Authority, hosts: &[String]) -> Result<(), IdentityError> {
        let own = authority::certify(
            authority,
            &self.seal_key,
            &self.identity.public_key(),
            &self.identity.claims(),
            hosts,
        )?;
        self.identity.renewed(Credentials { servers: self.identity.credentials().servers, ..own })
    }

    /// Whether `chain` is a server's certificate chain from the CA that this server trusts, or from
    /// a successor of that CA.
    pub fn is_signed(&self, chain: &[CertificateDer<'_>]) -> bool {
        chain
            .split_first()
            .is_some_and(|(leaf, issuers)| self.identity.check(leaf, issuers).is_ok())
    }

    /// The TLS configurations for both sides of the peer port. The handshake proves only that the
    /// other side has its certificate's key. The caller must verify that certificate before it
    /// sends or reads a byte.
    pub fn peer_configs(&self) -> (ServerConfig, ClientConfig) {
        let own = Arc::new(self.identity.clone());
        (
            accepting(own.clone(), true),
            connecting(JudgedAfterHandshake, |builder| builder.with_client_cert_resolver(own)),
        )
    }
}

impl fmt::Debug for ServerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.identity, f)
    }
}

#[derive(Debug)]
struct JudgedAfterHandshake;

impl Trust for JudgedAfterHandshake {
    fn check(&self, _: &CertificateDer<'_>, _: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        Ok(())
    }
}

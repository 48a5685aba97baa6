//! Servers on loopback with their own certificates, for tests of code that uses the peer port.
#![allow(clippy::unwrap_used)]

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, TcpListener},
    sync::{Arc, Mutex},
};

use rcgen::{CertifiedKey, KeyPair};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
    server::WebPkiClientVerifier,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{authenticator::Authenticator, peers::Peers};

const NAME: &str = "server.test";

/// The servers 1 to N, each with a port that it keeps across restarts.
pub struct Network {
    keys: Arc<Keys>,
    listeners: BTreeMap<u64, TcpListener>,
    running: Mutex<BTreeMap<u64, DropGuard>>,
}

struct Keys {
    by_server: BTreeMap<u64, CertifiedKey<KeyPair>>,
    /// Pairs of a server and another server that it refuses.
    refused: Mutex<BTreeSet<(u64, u64)>>,
}

impl Network {
    /// Creates ports and certificates for `count` servers, without starting any of them.
    pub fn new(count: u64) -> Self {
        let by_server = (1..=count)
            .map(|id| (id, rcgen::generate_simple_self_signed([NAME.to_owned()]).unwrap()))
            .collect();
        let listeners =
            (1..=count).map(|id| (id, TcpListener::bind("127.0.0.1:0").unwrap())).collect();
        Self {
            keys: Arc::new(Keys { by_server, refused: Mutex::default() }),
            listeners,
            running: Mutex::default(),
        }
    }

    /// The address of each server.
    pub fn addresses(&self) -> BTreeMap<u64, String> {
        self.listeners
            .iter()
            .map(|(id, listener)| (*id, listener.local_addr().unwrap().to_string()))
            .collect()
    }

    /// Starts server `id`, which knows all addresses and has no handlers.
    pub fn start(&self, id: u64) -> Peers {
        let peers = Peers::new(id, Arc::new(Member { id, keys: Arc::clone(&self.keys) }));
        peers.set_addresses(self.addresses());
        let listener = self.listeners[&id].try_clone().unwrap();
        listener.set_nonblocking(true).unwrap();
        let serving = peers.clone();
        let stop = CancellationToken::new();
        self.running.lock().unwrap().insert(id, stop.clone().drop_guard());
        tokio::spawn(async move {
            serving.serve(listener.try_into().unwrap(), stop.cancelled_owned()).await
        });
        peers
    }

    /// Makes server `id` stop responding, like a machine that is switched off.
    pub fn stop(&self, id: u64) {
        self.running.lock().unwrap().remove(&id);
    }

    /// Closes the port of server `id` permanently, as if its process had been killed.
    pub fn close(&mut self, id: u64) {
        self.stop(id);
        self.listeners.remove(&id);
    }

    /// Makes `server` refuse `other`, which disconnects them within a second.
    pub fn refuse(&self, server: u64, other: u64) {
        self.keys.refused.lock().unwrap().insert((server, other));
    }

    /// Ends all refusals.
    pub fn heal(&self) {
        self.keys.refused.lock().unwrap().clear();
    }
}

struct Member {
    id: u64,
    keys: Arc<Keys>,
}

impl Member {
    fn parts(&self) -> (RootCertStore, Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            self.keys.by_server.values().map(|key| key.cert.der().clone()),
        );
        let own = &self.keys.by_server[&self.id];
        (
            roots,
            vec![own.cert.der().clone()],
            PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into()),
        )
    }
}

impl Authenticator for Member {
    fn server_config(&self) -> ServerConfig {
        let (roots, chain, key) = self.parts();
        let verifier = WebPkiClientVerifier::builder(Arc::new(roots)).build().unwrap();
        ServerConfig::builder()
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)
            .unwrap()
    }

    fn client_config(&self) -> (ClientConfig, ServerName<'static>) {
        let (roots, chain, key) = self.parts();
        (
            ClientConfig::builder()
                .with_root_certificates(roots)
                .with_client_auth_cert(chain, key)
                .unwrap(),
            NAME.try_into().unwrap(),
        )
    }

    fn identify(&self, chain: &[CertificateDer<'static>], _: IpAddr) -> Result<u64, String> {
        let (other, _) =
            self.keys.by_server.iter().find(|(_, key)| *key.cert.der() == chain[0]).unwrap();
        if self.keys.refused.lock().unwrap().contains(&(self.id, *other)) {
            return Err(format!("server {other} was removed"));
        }
        Ok(*other)
    }
}

//! Tests that run real TLS handshakes between identities, in memory.

use std::{fs, sync::Arc};

use rustls::{
    ClientConfig, ClientConnection, Connection, ServerConnection,
    client::ResolvesClientCert,
    server::ResolvesServerCert,
    sign::{CertifiedKey, SingleCertAndKey},
};
use swell_records::{
    authority::{AUTHORITIES_KEPT, Authority},
    identity::Claims,
};
use swell_values::{digest::Digest, principal::Role};
use swell_wire::identity::JoinAnswer;
use tempfile::{TempDir, tempdir};

use crate::{
    Identity, JoinToken, MachineKey, SealKey, ServerIdentity, certificate::PublicKey, tls,
};

fn founded() -> (TempDir, ServerIdentity, Authority) {
    let data = tempdir().unwrap();
    ServerIdentity::found(data.path(), 1).unwrap();
    let server = ServerIdentity::load(data.path()).unwrap().unwrap();
    let authority = server.first_authority().unwrap().unwrap();
    (data, server, authority)
}

fn agent(server: &ServerIdentity, authority: &Authority, key: MachineKey) -> Identity {
    let credentials = server
        .certify(
            authority,
            &key.public(),
            &Claims { role: Role::Agent, name: "web".into(), generation: 1 },
        )
        .unwrap();
    key.joined(JoinAnswer { credentials, seal_key: None }).unwrap()
}

/// Runs a handshake, and returns the key that the client proved.
fn handshake(
    client: &ClientConfig,
    server: impl ResolvesServerCert + 'static,
) -> Result<Option<PublicKey>, rustls::Error> {
    let mut from = Connection::from(ClientConnection::new(
        Arc::new(client.clone()),
        "any.test".try_into().unwrap(),
    )?);
    let mut to =
        Connection::from(ServerConnection::new(Arc::new(tls::server_config(Arc::new(server))))?);
    for _flight in 0..4 {
        let mut bytes = Vec::new();
        from.write_tls(&mut bytes).unwrap();
        let mut unread = bytes.as_slice();
        while !unread.is_empty() {
            to.read_tls(&mut unread).unwrap();
            to.process_new_packets()?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    assert!(!from.is_handshaking() && !to.is_handshaking());
    Ok(to.peer_certificates().map(|chain| PublicKey::of(&chain[0]).unwrap()))
}

fn certified(identity: &Identity) -> CertifiedKey {
    Arc::unwrap_or_clone(ResolvesClientCert::resolve(identity, &[], &[]).unwrap())
}

#[test]
fn nobody_passes_for_a_server_or_for_a_machine_without_its_key() {
    let (_data, server, authority) = founded();
    let (_other_data, other, _) = founded();
    let key = MachineKey::in_memory().unwrap();
    assert_eq!(
        handshake(&key.client_config(authority.hash).unwrap(), server.identity.clone()),
        Ok(Some(key.public()))
    );

    let agent = agent(&server, &authority, key);
    let pinned = tls::pinned_client_config(authority.hash);
    assert_eq!(handshake(&pinned, server.identity.clone()), Ok(None));
    let real = certified(&server.identity);
    let stranger = certified(&other.identity);
    let with_real_issuers =
        |own: CertifiedKey| CertifiedKey::new([&own.cert[..], &real.cert[1..]].concat(), own.key);
    let copied = CertifiedKey::new(real.cert.clone(), Arc::clone(&stranger.key));

    for impostor in [
        stranger.clone(),
        with_real_issuers(stranger.clone()),
        with_real_issuers(certified(&agent)),
        copied,
    ] {
        assert!(handshake(&pinned, SingleCertAndKey::from(impostor)).is_err());
    }

    let mut thief = pinned;
    thief.client_auth_cert_resolver =
        Arc::new(SingleCertAndKey::from(CertifiedKey::new(certified(&agent).cert, stranger.key)));
    assert!(handshake(&thief, server.identity).is_err());
}

#[test]
fn machine_follows_rotations_that_it_missed_and_then_distrusts_the_former_ca() {
    let (_data, server, mut authority) = founded();
    let agent = agent(&server, &authority, MachineKey::in_memory().unwrap());
    let former = certified(&server.identity);
    let config = agent.client_config();
    for rotations in 1..=AUTHORITIES_KEPT {
        authority = server.next_authority(&authority).unwrap();
        server.renew(&authority, &[]).unwrap();
        assert_eq!(
            handshake(&config, server.identity.clone()).is_ok(),
            rotations < AUTHORITIES_KEPT,
            "{rotations}"
        );
    }

    agent
        .renewed(server.certify(&authority, &agent.public_key(), &agent.claims()).unwrap())
        .unwrap();
    assert_eq!(handshake(&config, server.identity.clone()), Ok(Some(agent.public_key())));
    assert!(
        !server.is_signed(&former.cert)
            && handshake(&config, SingleCertAndKey::from(former)).is_err()
    );
}

#[test]
fn identity_keeps_its_key_and_names_a_damaged_file() {
    let (_data, server, authority) = founded();
    let data = tempdir().unwrap();
    let key = MachineKey::open(data.path()).unwrap().public();
    assert!(key.is_certifiable() && Identity::load(data.path()).unwrap().is_none());

    let joined = agent(&server, &authority, MachineKey::open(data.path()).unwrap());
    assert!(
        joined.renewed(server.identity.credentials()).is_err(),
        "the certificate of another key"
    );

    let loaded = Identity::load(data.path()).unwrap().unwrap();
    assert_eq!(loaded.public_key(), key);
    assert_eq!(loaded.claims().role, Role::Agent);
    assert!(!loaded.is_renewal_due());
    fs::write(data.path().join("identity/credentials.json"), "{").unwrap();
    assert!(Identity::load(data.path()).unwrap_err().to_string().contains("credentials.json"));
}

#[test]
fn sealed_secret_opens_only_unchanged_with_its_key_and_purpose() {
    let key = SealKey::generate().unwrap();
    let sealed = key.seal("test", b"secret").unwrap();
    assert_eq!(
        SealKey::from_hex(&key.to_hex()).unwrap().open("test", &sealed).unwrap().as_slice(),
        b"secret"
    );
    assert!(
        key.open("other", &sealed).is_err()
            && SealKey::generate().unwrap().open("test", &sealed).is_err()
    );

    for at in 0..sealed.len() {
        let mut flipped = sealed.clone();
        flipped[at] ^= 1;
        assert!(key.open("test", &flipped).is_err() && key.open("test", &sealed[..at]).is_err());
    }
}

#[test]
fn join_token_is_read_back_and_not_shown_in_logs() {
    let token = JoinToken {
        secret: "swell_agent_12".into(),
        authority: Digest::of(b"ca"),
        servers: vec!["a.test:1".into(), "[::1]:2".into()],
    };
    assert_eq!(format!("{token}\n").parse::<JoinToken>().unwrap(), token);
    assert!(
        token.to_string()[..84].parse::<JoinToken>().is_err()
            && !format!("{token:?}").contains("swell_")
    );
}

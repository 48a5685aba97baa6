//! TLS 1.3 for the API port, the peer port and their clients. A handshake only proves a client's
//! key. The client is authorized afterward, so that a refused client can be told why.

use std::{fmt::Debug, sync::Arc};

use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    ServerConfig, SignatureScheme,
    client::{
        Resumption, WantsClientCert,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{WebPkiSupportedAlgorithms, aws_lc_rs::default_provider, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ResolvesServerCert,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    version::TLS13,
};
use swell_values::digest::Digest;

use crate::certificate::verify_server;

/// The TLS configuration of the API port. A client may present any certificate whose key it has, or
/// none.
pub fn server_config(certificates: Arc<dyn ResolvesServerCert>) -> ServerConfig {
    accepting(certificates, false)
}

/// The TLS configuration of a client without a certificate. It trusts servers of the CA with this
/// hash, at any address.
pub fn pinned_client_config(authority: Digest) -> ClientConfig {
    connecting(authority, |builder| builder.with_no_client_auth())
}

pub(crate) fn accepting(
    certificates: Arc<dyn ResolvesServerCert>,
    is_key_mandatory: bool,
) -> ServerConfig {
    let verifier = KeyVerifier {
        is_mandatory: is_key_mandatory,
        algorithms: default_provider().signature_verification_algorithms,
    };
    let builder = ServerConfig::builder_with_protocol_versions(&[&TLS13]);
    let mut config =
        builder.with_client_cert_verifier(Arc::new(verifier)).with_cert_resolver(certificates);
    config.send_tls13_tickets = 0;
    config
}

pub(crate) fn connecting(
    trust: impl Trust,
    with_certificate: impl FnOnce(ConfigBuilder<ClientConfig, WantsClientCert>) -> ClientConfig,
) -> ClientConfig {
    let verifier =
        ServerVerifier { trust, algorithms: default_provider().signature_verification_algorithms };
    let builder = ClientConfig::builder_with_protocol_versions(&[&TLS13]);
    let mut config =
        with_certificate(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)));
    // Without SNI, a server presents the cluster's certificate even if it also has another one.
    config.enable_sni = false;
    config.resumption = Resumption::disabled();
    config
}

/// The rule by which a client verifies a server's certificates.
pub(crate) trait Trust: Debug + Send + Sync + 'static {
    fn check(&self, leaf: &CertificateDer<'_>, issuers: &[CertificateDer<'_>])
    -> Result<(), Error>;
}

impl Trust for Digest {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        verify_server(leaf, issuers, *self)
    }
}

type Signed = Result<HandshakeSignatureValid, Error>;

#[derive(Debug)]
struct ServerVerifier<T> {
    trust: T,
    algorithms: WebPkiSupportedAlgorithms,
}

impl<T: Trust> ServerCertVerifier for ServerVerifier<T> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.check(leaf, issuers).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Signed {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Signed {
        verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Accepts each client that has the key of its certificate.
#[derive(Debug)]
struct KeyVerifier {
    is_mandatory: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for KeyVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Signed {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Signed {
        verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

//! The certificates of the API port: the one issued by the cluster, and optionally the operator's
//! own for people.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::BoxError;
use parking_lot::Mutex;
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::ClientHello,
};

use swell_security::{Identity, protocols::HTTP1, tls::server_config};

/// Time after which the operator's files are read again, so that a renewed certificate needs no
/// restart.
const READ_EVERY: Duration = Duration::from_secs(60);

/// TLS of the API port.
#[derive(Debug)]
pub struct ApiTls {
    cluster: Arc<ServerConfig>,
    given: Option<GivenCertificate>,
}

impl ApiTls {
    /// Presents `given` to clients that ask for a host name (SNI), and the certificate of `server`
    /// to all others. Machines do not ask for a host name.
    pub fn new(server: Identity, given: Option<GivenCertificate>) -> Self {
        Self { cluster: for_http(server_config(Arc::new(server))), given }
    }

    pub(crate) fn config_for(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        match &self.given {
            Some(given) if hello.server_name().is_some() => given.config(),
            _ => Arc::clone(&self.cluster),
        }
    }
}

fn for_http(mut config: ServerConfig) -> Arc<ServerConfig> {
    config.alpn_protocols = vec![b"h2".to_vec(), HTTP1.to_vec()];
    Arc::new(config)
}

/// The operator's certificate cannot be used.
#[derive(Debug, thiserror::Error)]
#[error(
    "failed to use the certificate {} with the key {}: {reason}; name PEM files that belong together with --tls-cert and --tls-key",
    files.chain.display(),
    files.key.display()
)]
pub struct CertificateError {
    files: CertificateFiles,
    reason: String,
}

/// PEM files of the operator's certificate.
#[derive(Debug, Clone)]
pub struct CertificateFiles {
    /// The server's certificate, then those of its issuers.
    pub chain: PathBuf,
    pub key: PathBuf,
}

impl CertificateFiles {
    fn read(&self) -> Result<Arc<ServerConfig>, CertificateError> {
        let read = || -> Result<ServerConfig, BoxError> {
            let chain = CertificateDer::pem_file_iter(&self.chain)?.collect::<Result<_, _>>()?;
            let builder = ServerConfig::builder_with_protocol_versions(&[&rustls::version::TLS13])
                .with_no_client_auth();
            Ok(builder.with_single_cert(chain, PrivateKeyDer::from_pem_file(&self.key)?)?)
        };
        read()
            .map(for_http)
            .map_err(|error| CertificateError { files: self.clone(), reason: error.to_string() })
    }
}

/// The operator's certificate, as last read from its files.
#[derive(Debug)]
pub struct GivenCertificate {
    files: CertificateFiles,
    last: Mutex<(Instant, Arc<ServerConfig>)>,
}

impl GivenCertificate {
    /// Reads the files, and fails unless they hold a certificate and its key.
    pub fn open(files: CertificateFiles) -> Result<Self, CertificateError> {
        Ok(Self { last: Mutex::new((Instant::now(), files.read()?)), files })
    }

    fn config(&self) -> Arc<ServerConfig> {
        let mut last = self.last.lock();
        let (read_at, config) = &mut *last;
        if read_at.elapsed() >= READ_EVERY {
            *read_at = Instant::now();
            match self.files.read() {
                Ok(newer) => *config = newer,
                Err(error) => {
                    tracing::warn!(%error, "failed to read the certificate again, keeping the last one")
                }
            }
        }
        Arc::clone(config)
    }
}

//! The certificates of this server, and its judgment of those of others.

use std::net::IpAddr;

use rustls::{
    ClientConfig, ServerConfig,
    pki_types::{CertificateDer, ServerName},
};

/// Proves this server to others and checks theirs. Asked for each connection, so certificates may
/// change at any time.
pub trait Authenticator: Send + Sync + 'static {
    /// TLS for accepted connections. Demands a certificate and proof of its key, whoever signed it:
    /// only [`identify`](Self::identify) decides who is let in.
    fn server_config(&self) -> ServerConfig;

    /// TLS for connections to other servers, and a name, which rustls requires and nobody compares.
    fn client_config(&self) -> (ClientConfig, ServerName<'static>);

    /// The id of the server whose certificate passed the handshake. Asked again each second while
    /// the connection lasts.
    ///
    /// # Errors
    /// A sentence for the other side, when the certificate is not, or no longer, that of a server
    /// of this cluster.
    fn identify(&self, chain: &[CertificateDer<'static>], address: IpAddr) -> Result<u64, String>;
}

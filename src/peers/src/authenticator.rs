//! The interface for this server's certificates, and for checking those of other servers.

use std::net::IpAddr;

use rustls::{
    ClientConfig, ServerConfig,
    pki_types::{CertificateDer, ServerName},
};

/// Authenticates this server to others, and checks their certificates. It is consulted for each
/// connection, so certificates may change at any time.
pub trait Authenticator: Send + Sync + 'static {
    /// TLS configuration for accepted connections. It requires a certificate and proof of its key,
    /// but accepts any signer: only [`identify`](Self::identify) decides who is admitted.
    fn server_config(&self) -> ServerConfig;

    /// TLS configuration for connections to other servers, and a server name. rustls requires the
    /// name, but it is never checked.
    fn client_config(&self) -> (ClientConfig, ServerName<'static>);

    /// Returns the id of the server whose certificate passed the handshake. Called again each
    /// second while the connection lasts.
    ///
    /// # Errors
    /// When the certificate is not, or no longer, that of a server of this cluster. The error is a
    /// sentence for the other side.
    fn identify(&self, chain: &[CertificateDer<'static>], address: IpAddr) -> Result<u64, String>;
}

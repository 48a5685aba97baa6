//! A machine's credential, and the connections and HTTP clients that present it.

use std::{io, sync::Arc, time::Duration};

use reqwest::{
    ClientBuilder,
    header::{AUTHORIZATION, HeaderMap, HeaderValue},
    redirect,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;

use swell_security::{
    Identity,
    protocols::{AGENT_SESSION, HTTP1},
};
use swell_system::error_chain::chain;
use swell_values::principal::Role;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) type Transport = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The credential with which a machine authenticates.
#[derive(Clone)]
pub enum Credential {
    /// A token. It is sent over plain HTTP, which only a server on the same machine accepts.
    Token(String),
    /// A key, which is proved in each TLS handshake.
    Key(Identity),
}

impl Credential {
    pub(crate) fn headers(&self) -> Result<HeaderMap, String> {
        let Self::Token(token) = self else { return Ok(HeaderMap::new()) };
        let bearer = HeaderValue::try_from(format!("Bearer {token}"));
        let mut bearer = bearer.map_err(|_| {
            "the token contains characters that are not allowed in an HTTP header".to_owned()
        })?;
        bearer.set_sensitive(true);
        Ok(HeaderMap::from_iter([(AUTHORIZATION, bearer)]))
    }

    /// Prepares a connection for the session of a `role`. With a key, this performs the TLS
    /// handshake.
    pub(crate) async fn secure(&self, stream: TcpStream, role: Role) -> io::Result<Transport> {
        let Self::Key(identity) = self else { return Ok(Either::Left(stream)) };
        let mut config = identity.client_config();
        config.alpn_protocols = vec![HTTP1.to_vec()];
        config.alpn_protocols.extend((role == Role::Agent).then(|| AGENT_SESSION.to_vec()));
        let handshake =
            TlsConnector::from(Arc::new(config)).connect(stream.peer_addr()?.ip().into(), stream);
        Ok(Either::Right(Box::new(Box::pin(handshake).await?)))
    }

    /// An HTTP client that presents this credential in every request. It does not load the system's
    /// CA certificates.
    pub(crate) fn http(&self) -> Result<reqwest::Client, String> {
        let builder = match self {
            Self::Token(_) => http().tls_certs_only([]).default_headers(self.headers()?),
            Self::Key(identity) => http().tls_backend_preconfigured(identity.client_config()),
        };
        builder.build().map_err(|error| chain(&error))
    }
}

/// The settings of every HTTP client of a machine.
pub(crate) fn http() -> ClientBuilder {
    reqwest::Client::builder()
        .connect_timeout(CONNECT_TIMEOUT)
        .no_proxy()
        .redirect(redirect::Policy::none())
}

//! A machine's proof of who it is, and connections that show it. Knows nothing of which server is
//! asked.

use std::{io, sync::Arc, time::Duration};

use reqwest::{
    ClientBuilder,
    header::{AUTHORIZATION, HeaderMap, HeaderValue},
    redirect,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;

use swell_model::principal::Role;
use swell_security::{
    Identity,
    protocols::{AGENT_SESSION, HTTP1},
};
use swell_system::error_chain::chain;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) type Transport = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The proof of a machine.
#[derive(Clone)]
pub enum Credential {
    /// Sent over plain HTTP, which only a server on the same machine accepts.
    Token(String),
    /// Proved in each TLS handshake.
    Key(Identity),
}

impl Credential {
    pub(crate) fn headers(&self) -> Result<HeaderMap, String> {
        let Self::Token(token) = self else { return Ok(HeaderMap::new()) };
        let bearer = HeaderValue::try_from(format!("Bearer {token}"));
        let mut bearer =
            bearer.map_err(|_| "the token has characters that cannot be in a header".to_owned())?;
        bearer.set_sensitive(true);
        Ok(HeaderMap::from_iter([(AUTHORIZATION, bearer)]))
    }

    /// Prepares a connection for the session of a `role`.
    pub(crate) async fn secure(&self, stream: TcpStream, role: Role) -> io::Result<Transport> {
        let Self::Key(identity) = self else { return Ok(Either::Left(stream)) };
        let mut config = identity.client_config();
        config.alpn_protocols = vec![HTTP1.to_vec()];
        config.alpn_protocols.extend((role == Role::Agent).then(|| AGENT_SESSION.to_vec()));
        let handshake =
            TlsConnector::from(Arc::new(config)).connect(stream.peer_addr()?.ip().into(), stream);
        Ok(Either::Right(Box::new(Box::pin(handshake).await?)))
    }

    /// A client whose requests all show this credential. It reads none of the system's authorities.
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

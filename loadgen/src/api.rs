//! A transport for the requests of `swell_client`, with one kept-alive connection and one request
//! at a time. It has no failover, which would hide what a benchmark measures. Benchmarks also send
//! plain HTTP over it, for example to etcd.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{
    Method, Request, StatusCode,
    client::conn::http1::{SendRequest, handshake},
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue},
};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::{Error, connect::open_tcp};
use swell_api::access::token::NewToken;

/// The timeout for a whole request.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

/// The address of a server, and the token to authenticate with.
#[derive(Clone)]
pub struct Api {
    pub server: SocketAddr,
    /// If empty, no token is sent. That suits a server without authentication.
    pub token: String,
}

impl Api {
    /// Opens a connection.
    ///
    /// # Errors
    /// When the server does not accept it.
    pub async fn connect(&self) -> Result<Connection, Error> {
        let server = self.server;
        let bearer = HeaderValue::try_from(format!("Bearer {}", self.token));
        let mut bearer = bearer.map_err(|error| Error::Request(error.to_string()))?;
        bearer.set_sensitive(true);

        let host = HeaderValue::try_from(server.to_string())
            .map_err(|error| Error::Request(error.to_string()))?;
        let stream = open_tcp(server, 0).await?;
        let (sender, connection) = handshake(TokioIo::new(stream))
            .await
            .map_err(|source| Error::Http { server, source })?;
        let driver = tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "connection to the API ended");
            }
        });
        let bearer = (!self.token.is_empty()).then_some(bearer);
        Ok(Connection { server, sender, bearer, host, driver })
    }

    /// Reads `path`.
    ///
    /// # Errors
    /// When the server cannot be reached or refuses.
    pub async fn get(&self, path: &str) -> Result<Value, Error> {
        self.connect().await?.json(Method::GET, path, None).await
    }

    /// Posts `body` to `path`, and returns the answer.
    ///
    /// # Errors
    /// When the server cannot be reached or refuses.
    pub async fn post(&self, path: &str, body: &Value) -> Result<Value, Error> {
        self.connect().await?.json(Method::POST, path, Some(body)).await
    }
}

/// A kept-alive connection.
#[derive(Debug)]
pub struct Connection {
    server: SocketAddr,
    sender: SendRequest<Full<Bytes>>,
    bearer: Option<HeaderValue>,
    host: HeaderValue,
    driver: JoinHandle<()>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Connection {
    /// Sends one request and reads the whole answer, whatever its status.
    ///
    /// # Errors
    /// When the connection breaks or the answer takes longer than a minute.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), Error> {
        let server = self.server;
        let mut request = Request::builder().method(method).uri(path);
        if let Some(headers) = request.headers_mut() {
            headers.insert(HOST, self.host.clone());
            if let Some(bearer) = &self.bearer {
                headers.insert(AUTHORIZATION, bearer.clone());
            }
            if !body.is_empty() {
                headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            }
        }

        let request =
            request.body(Full::new(body)).map_err(|error| Error::Request(error.to_string()))?;
        let broken = |source| Error::Http { server, source };
        let answered = async {
            self.sender.ready().await.map_err(broken)?;
            let answer = self.sender.send_request(request).await.map_err(broken)?;
            let status = answer.status();
            let body = answer.into_body().collect().await.map_err(broken)?.to_bytes();
            Ok((status, body))
        };

        let timed_out =
            |_| Error::TimedOut { doing: format!("answering {path}"), limit: ANSWER_WITHIN };
        timeout(ANSWER_WITHIN, answered).await.map_err(timed_out)?
    }

    /// Creates `token` and returns its secret. Waits while the server limits the rate.
    ///
    /// # Errors
    /// When the connection breaks or the server refuses.
    pub async fn create_token(&mut self, token: &NewToken) -> Result<String, Error> {
        for _ in 0..ANSWER_WITHIN.as_secs() {
            match self.call(swell_client::api::create_token(token)).await {
                Err(Error::Refused { status: 429, .. }) => sleep(Duration::from_secs(1)).await,
                created => {
                    let missing = || Error::Message {
                        server: self.server,
                        what: "a token without a secret".to_owned(),
                    };
                    return created?.token.ok_or_else(missing);
                }
            }
        }
        Err(Error::TimedOut { doing: "creating a token".to_owned(), limit: ANSWER_WITHIN })
    }

    async fn call<T: DeserializeOwned>(
        &mut self,
        request: swell_client::Request<T>,
    ) -> Result<T, Error> {
        let answer = self.json(request.method(), &request.target(), request.body()).await?;
        serde_json::from_value(answer)
            .map_err(|error| Error::Message { server: self.server, what: error.to_string() })
    }

    /// Sends and reads JSON. Any status other than success is an error.
    ///
    /// # Errors
    /// When the connection breaks, the server refuses, or the answer is not JSON.
    pub async fn json(
        &mut self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, Error> {
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let (status, answer) = self.send(method.clone(), path, body).await?;
        if !status.is_success() {
            let answer = String::from_utf8_lossy(&answer).into_owned();
            return Err(Error::Refused {
                method: method.to_string(),
                path: path.to_owned(),
                status: status.as_u16(),
                answer,
            });
        }
        serde_json::from_slice(&answer)
            .map_err(|error| Error::Message { server: self.server, what: error.to_string() })
    }
}

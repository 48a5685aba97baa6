//! Sends instant queries to one Prometheus server. Its URL and credentials never appear in a
//! message.

mod answer;

use std::{
    fmt,
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::{Client, Request, Url, header::AUTHORIZATION};
use tokio::sync::Semaphore;

use crate::client::{self, Destination};
use swell_records::rollout::QueryError;
use swell_security::tokens;
use swell_system::clock::unix_ms;
use swell_values::units::Millis;

const TIMEOUT: Millis = Millis::from_secs(10);
/// Maximum concurrent queries across all rollouts. Prometheus runs 20 at a time by default, and has
/// other users too.
const QUERIES_MAX: usize = 8;
/// Maximum size of a response. One number needs far less, but the room lets a result with many
/// series be recognized as such.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// The maximum message length that [`QueryError::Failed`] promises.
const MESSAGE_BYTES_MAX: usize = 300;

/// The settings `prometheus` and `prometheus_token_file` of a server.
#[derive(Clone)]
pub struct PrometheusSettings {
    /// Base URL, which may have a path prefix, and `USER:PASSWORD@` for basic authentication.
    pub url: String,
    /// File with a bearer token. It is read for each query, so that another program may replace it.
    pub token_file: Option<PathBuf>,
}

impl fmt::Debug for PrometheusSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrometheusSettings")
            .field("token_file", &self.token_file)
            .finish_non_exhaustive()
    }
}

/// A mistake in the settings for Prometheus.
#[derive(Debug, thiserror::Error)]
pub enum PrometheusError {
    #[error(
        "--prometheus is not a valid URL; write http://HOST:PORT or https://HOST/PREFIX, and percent-encode a password"
    )]
    Url,
    #[error(
        "--prometheus has a user or password, and --prometheus-token-file is set too; remove one of them"
    )]
    TwoLogins,
    #[error("failed to read --prometheus-token-file: {0}")]
    Token(String),
    #[error(
        "failed to set up the HTTP client of Prometheus; for https install ca-certificates, or set SSL_CERT_FILE"
    )]
    Client(#[from] reqwest::Error),
}

/// A client of one Prometheus.
pub(crate) struct Prometheus {
    /// The endpoint of instant queries. reqwest moves its user and password into a header.
    url: Url,
    token_file: Option<PathBuf>,
    client: Client,
    running: Semaphore,
}

impl Prometheus {
    /// Validates the settings and the token file without sending a request. Blocking.
    pub(crate) fn open(settings: &PrometheusSettings) -> Result<Self, PrometheusError> {
        let mut url = Url::parse(&settings.url).map_err(|_| PrometheusError::Url)?;
        let destination = Destination::of_scheme(url.scheme()).ok_or(PrometheusError::Url)?;
        url.set_path(&format!("{}/api/v1/query", url.path().trim_end_matches('/')));
        if let Some(file) = &settings.token_file {
            if !url.username().is_empty() || url.password().is_some() {
                return Err(PrometheusError::TwoLogins);
            }
            read_token(file)?;
        }

        let client = client::build(destination, TIMEOUT.as_duration())?;
        Ok(Self {
            url,
            token_file: settings.token_file.clone(),
            client,
            running: Semaphore::new(QUERIES_MAX),
        })
    }

    /// Evaluates `query` at the time `ago` before now, by this server's clock.
    pub(crate) async fn query(&self, query: &str, ago: Millis) -> Result<f64, QueryError> {
        let request = self.request(query, ago).await.map_err(|why| failed(why, &[]))?;
        let Ok(_permit) = tokio::time::timeout(TIMEOUT.as_duration(), self.running.acquire()).await
        else {
            return Err(QueryError::Failed(format!(
                "other queries of gates kept Prometheus busy for {TIMEOUT}"
            )));
        };
        let secrets = secrets_of(&request);
        self.send(request).await.map_err(|error| match error {
            QueryError::Failed(why) => failed(why, &secrets),
            other => other,
        })
    }

    async fn request(&self, query: &str, ago: Millis) -> Result<Request, String> {
        let mut url = self.url.clone();
        let at_ms = unix_ms().saturating_sub(ago.0);
        url.query_pairs_mut()
            .append_pair("query", query)
            .append_pair("time", &format!("{}.{:03}", at_ms / 1000, at_ms % 1000));

        let mut request = self.client.get(url);
        if let Some(file) = self.token_file.clone() {
            let read = tokio::time::timeout(
                TIMEOUT.as_duration(),
                tokio::task::spawn_blocking(move || read_token(&file)),
            );
            let Ok(Ok(token)) = read.await else {
                return Err(format!("failed to read --prometheus-token-file within {TIMEOUT}"));
            };
            request = request.bearer_auth(token.map_err(|error| error.to_string())?);
        }
        request.build().map_err(|error| client::describe(error, TIMEOUT))
    }

    async fn send(&self, request: Request) -> Result<f64, QueryError> {
        let unanswered = |error| QueryError::Failed(client::describe(error, TIMEOUT));
        let response = self.client.execute(request).await.map_err(unanswered)?;
        let status = response.status().as_u16();
        match client::body(response, ANSWER_BYTES_MAX).await.map_err(unanswered)? {
            Some(body) => answer::read(status, &body),
            None => Err(QueryError::Failed(format!(
                "status {status} with an answer longer than {} MiB",
                ANSWER_BYTES_MAX >> 20
            ))),
        }
    }
}

fn read_token(file: &Path) -> Result<String, PrometheusError> {
    let token = tokens::read(file)
        .map_err(|error| PrometheusError::Token(swell_system::error_chain::chain(&error)))?;
    token
        .filter(|token| !token.is_empty())
        .ok_or_else(|| PrometheusError::Token(format!("{} is missing or empty", file.display())))
}

/// The credentials of a request, in each form in which an answer might quote them.
fn secrets_of(request: &Request) -> Vec<String> {
    let Some(header) = request.headers().get(AUTHORIZATION) else { return Vec::new() };
    let header = String::from_utf8_lossy(header.as_bytes());
    let Some((scheme, credentials)) = header.split_once(' ') else { return Vec::new() };
    let mut secrets = vec![credentials.to_owned()];
    if scheme == "Basic"
        && let Ok(login) = STANDARD.decode(credentials)
        && let Some((user, password)) = String::from_utf8_lossy(&login).split_once(':')
    {
        // Without a password, the user name serves as a token.
        secrets.push(if password.is_empty() { user } else { password }.to_owned());
    }
    secrets.retain(|secret| !secret.is_empty());
    secrets
}

/// Sanitizes a message for events and terminals. Secrets are masked before the message is
/// truncated, so that no part of one remains.
fn failed(why: String, secrets: &[String]) -> QueryError {
    let mut why = secrets
        .iter()
        .fold(why, |why, secret| why.replace(secret, "***"))
        .replace(char::is_control, " ");
    why.truncate(why.floor_char_boundary(MESSAGE_BYTES_MAX));
    QueryError::Failed(why)
}

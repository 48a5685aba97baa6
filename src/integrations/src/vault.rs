//! Reads fields from Vault's key-value store (version 2), and renews the server's Vault token.
//! Values are kept only in memory, and no message quotes a response.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use reqwest::{Certificate, Client, Method, StatusCode, Url};
use serde::Deserialize;
use serde_json::Value;

use crate::client::{self, Destination};
use swell_records::secret::VaultReference;
use swell_security::tokens;
use swell_system::{error_chain::chain, sockets::is_loopback};
use swell_values::secret::{SecretValue, VALUE_BYTES_MAX};

const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: usize = 1 << 20;
const REFERENCE_BYTES_MAX: usize = 512;
/// All reads of a value within this time share one request, whether it succeeds or fails.
const SHARED_FOR: Duration = Duration::from_secs(10);
/// Maximum number of values that are cached in memory.
const READS_MAX: usize = 1024;
/// Delay before a failed token renewal is retried, in seconds.
const RENEW_AGAIN_SECS: u64 = 30;
const RENEW_SECS_MAX: u64 = 3600;

/// The `[vault]` section of the server's configuration file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VaultSettings {
    address: String,
    /// The file with the Vault token. It is read for each request, so that another program may
    /// replace it.
    token_file: PathBuf,
    namespace: Option<String>,
    ca_file: Option<PathBuf>,
}

/// Failure to use Vault.
#[derive(Debug, Clone, thiserror::Error)]
pub enum VaultError {
    #[error("`[vault]` in the server's file is missing or wrong: {0}")]
    Settings(String),
    #[error(
        "a Vault reference must have the form MOUNT/data/PATH#FIELD, such as secret/data/shop#password"
    )]
    Reference,
    #[error("failed to reach Vault: {0}")]
    Away(String),
    #[error(
        "failed to use {0} in Vault: {1}; check the path, and the policy of the server's token"
    )]
    Refused(String, StatusCode),
    #[error("{0} in Vault has no field `{1}` with a text of at most {VALUE_BYTES_MAX} bytes")]
    NoField(String, String),
}

type Read = Shared<BoxFuture<'static, Result<SecretValue, VaultError>>>;

/// A client of one Vault.
pub struct Vault {
    settings: VaultSettings,
    client: Client,
    /// The last read of each value, with its start time.
    reads: Mutex<BTreeMap<VaultReference, (Instant, Read)>>,
}

impl Vault {
    /// Validates the settings without sending a request. Blocking.
    ///
    /// # Errors
    /// The first mistake in the settings.
    pub fn open(settings: VaultSettings) -> Result<Self, VaultError> {
        let wrong = |key: &str, error: &dyn std::fmt::Display| {
            VaultError::Settings(format!("`{key}`: {error}"))
        };
        let url = Url::parse(&settings.address).map_err(|error| wrong("address", &error))?;
        let destination = match (url.scheme(), &settings.ca_file) {
            ("https", None) => Destination::Https,
            ("https", Some(file)) => {
                let pem = fs::read(file).map_err(|error| wrong("ca_file", &error))?;
                Destination::HttpsVerifiedBy(
                    Certificate::from_pem_bundle(&pem).map_err(|error| wrong("ca_file", &error))?,
                )
            }
            ("http", _) if url.host_str().is_some_and(is_loopback) => Destination::Http,
            _ => {
                return Err(wrong(
                    "address",
                    &"write https://HOST:PORT; plain HTTP is only for loopback",
                ));
            }
        };

        let client = client::build(destination, ANSWER_WITHIN)
            .map_err(|error| wrong("ca_file", &chain(&error)))?;
        Ok(Self { settings, client, reads: Mutex::default() })
    }

    /// Renews the token whenever a third of its lease has passed. Never ends.
    pub async fn keep_token(self: Arc<Self>) {
        loop {
            let pause_secs = match self.call(Method::POST, "auth/token/renew-self").await {
                Ok(answer) => answer["auth"]["lease_duration"]
                    .as_u64()
                    .filter(|secs| *secs > 0)
                    .map_or(RENEW_SECS_MAX, |secs| secs / 3),
                // The token is not renewable.
                Err(VaultError::Refused(_, StatusCode::BAD_REQUEST)) => RENEW_SECS_MAX,
                Err(error) => {
                    tracing::warn!(%error, "failed to renew the token for Vault");
                    RENEW_AGAIN_SECS
                }
            };
            tokio::time::sleep(Duration::from_secs(pause_secs.clamp(1, RENEW_SECS_MAX))).await;
        }
    }

    /// Finds the newest version of `PATH#FIELD`.
    ///
    /// # Errors
    /// When `place` is malformed, or Vault does not give that field.
    pub async fn newest(&self, place: &str) -> Result<(VaultReference, SecretValue), VaultError> {
        if place.len() > REFERENCE_BYTES_MAX {
            return Err(VaultError::Reference);
        }
        let (path, field) = place.split_once('#').ok_or(VaultError::Reference)?;
        let is_plain = |part: &str| {
            !matches!(part, "" | "." | "..")
                && part.chars().all(|c| c.is_alphanumeric() || "-_.@".contains(c))
        };
        if !path.contains("/data/") || !path.split('/').all(is_plain) {
            return Err(VaultError::Reference);
        }

        let answer = self.call(Method::GET, path).await?;
        let version =
            answer["data"]["metadata"]["version"].as_u64().ok_or(VaultError::Reference)?;
        let reference = VaultReference { path: path.to_owned(), field: field.to_owned(), version };
        field_of(&answer, &reference).map(|value| (reference, value))
    }

    /// Reads a value. While Vault is unreachable, returns the last value that was read, so that a
    /// rollback need not wait for Vault.
    pub fn read(self: &Arc<Self>, reference: &VaultReference) -> Read {
        let mut reads = self.reads.lock();
        let last = match reads.get(reference) {
            Some((began, read)) if began.elapsed() < SHARED_FOR || read.peek().is_none() => {
                return read.clone();
            }
            Some((_, read)) => read.peek().cloned().and_then(Result::ok),
            None => None,
        };

        let vault = Arc::clone(self);
        let wanted = reference.clone();
        let read = async move {
            match (
                vault
                    .call(Method::GET, &format!("{}?version={}", wanted.path, wanted.version))
                    .await,
                last,
            ) {
                (Err(VaultError::Away(_)), Some(last)) => Ok(last),
                (answer, _) => field_of(&answer?, &wanted),
            }
        };

        let read = read.boxed().shared();
        // Run the read in its own task, so that it completes even if all callers give up.
        tokio::spawn(read.clone());
        reads.insert(reference.clone(), (Instant::now(), read.clone()));
        if reads.len() > READS_MAX {
            let oldest = reads.values().map(|(began, _)| *began).min();
            reads.retain(|_, (began, _)| Some(*began) != oldest);
        }
        read
    }

    async fn call(&self, method: Method, path: &str) -> Result<Value, VaultError> {
        let file = self.settings.token_file.clone();
        let token = match tokio::task::spawn_blocking(move || tokens::read(&file)).await {
            Ok(Ok(Some(token))) => token,
            Ok(Err(error)) => return Err(VaultError::Settings(error.to_string())),
            _ => return Err(VaultError::Settings("`token_file` does not exist".to_owned())),
        };
        let url = format!("{}/v1/{path}", self.settings.address.trim_end_matches('/'));
        let mut request = self
            .client
            .request(method, url)
            .header("x-vault-token", token)
            .header("x-vault-request", "true");
        if let Some(namespace) = &self.settings.namespace {
            request = request.header("x-vault-namespace", namespace);
        }

        let away = |error: reqwest::Error| VaultError::Away(chain(&error.without_url()));
        let response = request.send().await.map_err(away)?;
        let status = response.status();
        match status.as_u16() {
            200 => {}
            400..=405 => return Err(VaultError::Refused(path.to_owned(), status)),
            _ => return Err(VaultError::Away(format!("Vault answered {status}"))),
        }

        let bytes =
            client::body(response, ANSWER_BYTES_MAX).await.map_err(away)?.unwrap_or_default();
        serde_json::from_slice(&bytes).map_err(|_| {
            VaultError::Away("Vault's response is not JSON, or is too long".to_owned())
        })
    }
}

fn field_of(
    answer: &Value,
    VaultReference { path, field, .. }: &VaultReference,
) -> Result<SecretValue, VaultError> {
    let text = answer["data"]["data"][field].as_str().filter(|text| text.len() <= VALUE_BYTES_MAX);
    text.map(|text| SecretValue(text.into()))
        .ok_or_else(|| VaultError::NoField(path.clone(), field.clone()))
}

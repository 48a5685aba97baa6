//! The requests that the workers of tasks and volumes send to the servers. Each is idempotent, and
//! is retried until a server gives a final answer or the caller drops it.

use std::time::Duration;

use bytes::Bytes;
use reqwest::StatusCode;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use swell_records::restore::RestoreRejection;
use swell_session::Servers;
use swell_system::{backoff::Backoff, error_chain::chain};

const ANSWER_WITHIN: Duration = Duration::from_secs(20);
/// The time for a request that carries or checks the objects of a snapshot.
const OBJECTS_WITHIN: Duration = Duration::from_secs(120);
/// The initial and the maximum delay before a retry when no server has answered.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// Maximum size of a response, which holds a release with its settings, the values of its secrets,
/// or an object.
const ANSWER_BYTES_MAX: u64 = 32 << 20;

/// A server's final refusal.
#[derive(Debug, Deserialize)]
pub(crate) struct Refused {
    pub detail: String,
    #[serde(default)]
    code: String,
    #[serde(skip)]
    pub status: StatusCode,
}

impl Refused {
    /// Whether the cluster was restored, and does not know that the attempt of a task runs.
    pub fn is_forgotten(&self) -> bool {
        self.code == RestoreRejection::EarlierTask.code()
    }
}

/// What a request does when the servers have no room for it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenFull {
    Retry,
    GiveUp,
}

/// Posts `body` as MessagePack to `/v1/agents/PATH`.
pub(crate) async fn call<T: DeserializeOwned>(
    servers: &Servers,
    path: &str,
    body: &impl Serialize,
) -> Result<T, Refused> {
    // Drop the parser's message, because it may quote a secret.
    let decode = |answer: Bytes| rmp_serde::from_slice(&answer).ok();
    post(servers, path, encode(body), ANSWER_WITHIN, WhenFull::Retry, decode).await
}

/// Like [`call`] for bytes as they are, with the time that megabytes take. It is refused if one
/// server has no room, and no other takes it.
pub(crate) async fn call_with_bytes(
    servers: &Servers,
    path: &str,
    body: Bytes,
) -> Result<Bytes, Refused> {
    post(servers, path, body, OBJECTS_WITHIN, WhenFull::GiveUp, Some).await
}

/// The body of a request with `value`.
pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    // Plain fields always serialize.
    rmp_serde::to_vec_named(value).unwrap_or_default().into()
}

async fn post<T>(
    servers: &Servers,
    path: &str,
    body: Bytes,
    limit: Duration,
    when_full: WhenFull,
    decode: impl Fn(Bytes) -> Option<T>,
) -> Result<T, Refused> {
    let mut backoff = BACKOFF;
    loop {
        let mut full = None;
        for server in servers.urls() {
            let request = servers.http().post(format!("{server}/v1/agents/{path}"));
            let error = match send(request.body(body.clone()).timeout(limit)).await {
                Ok(Err(refused)) if refused.status == StatusCode::INSUFFICIENT_STORAGE => {
                    full.insert(refused).detail.clone()
                }
                Ok(answer) => match decode(answer?) {
                    Some(answer) => return Ok(answer),
                    None => "the response is malformed".to_owned(),
                },
                Err(error) => error,
            };
            tracing::warn!(%server, path, error, "failed to reach a server");
        }
        if when_full == WhenFull::GiveUp
            && let Some(refused) = full
        {
            return Err(refused);
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn send(request: reqwest::RequestBuilder) -> Result<Result<Bytes, Refused>, String> {
    let broken = |error: reqwest::Error| chain(&error.without_url());
    let response = request.send().await.map_err(broken)?;
    match response.status() {
        _ if response.content_length().is_none_or(|bytes| bytes > ANSWER_BYTES_MAX) => {
            Err("the response is too large".to_owned())
        }
        StatusCode::OK => response.bytes().await.map(Ok).map_err(broken),
        status @ (StatusCode::CONFLICT
        | StatusCode::NOT_FOUND
        | StatusCode::INSUFFICIENT_STORAGE
        | StatusCode::UNPROCESSABLE_ENTITY) => {
            let refused: Refused = response.json().await.map_err(broken)?;
            Ok(Err(Refused { status, ..refused }))
        }
        status => Err(status.to_string()),
    }
}

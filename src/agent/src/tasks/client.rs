//! The requests that a task attempt sends to the servers. Each is idempotent, and is retried until
//! a server gives a final answer.

use std::time::Duration;

use reqwest::StatusCode;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{context::Context, state::attempt_key::AttemptKey};
use swell_records::restore::RestoreRejection;
use swell_system::{backoff::Backoff, error_chain::chain};

const ANSWER_WITHIN: Duration = Duration::from_secs(20);
/// The initial and the maximum delay before a retry when no server has answered.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// Maximum size of a response, which holds a release with its settings or the values of its
/// secrets.
const ANSWER_BYTES_MAX: u64 = 32 << 20;

/// A server's final refusal.
#[derive(Debug, Deserialize)]
pub(super) struct Refused {
    pub detail: String,
    #[serde(default)]
    code: String,
}

impl Refused {
    /// Whether the cluster was restored, and does not know that the attempt runs.
    pub fn is_forgotten(&self) -> bool {
        self.code == RestoreRejection::EarlierTask.code()
    }
}

/// Posts `body` to `/v1/agents/tasks/ID/ATTEMPT/STEP`.
pub(super) async fn call<T: DeserializeOwned>(
    context: &Context,
    key: AttemptKey,
    step: &str,
    body: &impl Serialize,
) -> Result<T, Refused> {
    let AttemptKey { task: id, attempt } = key;
    // Plain fields always serialize.
    let body = rmp_serde::to_vec_named(body).unwrap_or_default();
    let mut backoff = BACKOFF;
    loop {
        for server in context.servers.urls() {
            let request = context
                .servers
                .http()
                .post(format!("{server}/v1/agents/tasks/{id}/{attempt}/{step}"));
            match send(request.body(body.clone()).timeout(ANSWER_WITHIN)).await {
                Ok(answer) => return answer,
                Err(error) => {
                    tracing::warn!(%server, %id, step, error, "failed to reach a server about a task")
                }
            }
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn send<T: DeserializeOwned>(
    request: reqwest::RequestBuilder,
) -> Result<Result<T, Refused>, String> {
    let broken = |error: reqwest::Error| chain(&error.without_url());
    let response = request.send().await.map_err(broken)?;
    match response.status() {
        _ if response.content_length().is_none_or(|bytes| bytes > ANSWER_BYTES_MAX) => {
            Err("the response is too large".to_owned())
        }
        // Drop the parser's message, because it may quote a secret.
        StatusCode::OK => rmp_serde::from_slice(&response.bytes().await.map_err(broken)?)
            .map(Ok)
            .map_err(|_| "the response is malformed".to_owned()),
        StatusCode::CONFLICT | StatusCode::NOT_FOUND | StatusCode::UNPROCESSABLE_ENTITY => {
            response.json().await.map(Err).map_err(broken)
        }
        status => Err(status.to_string()),
    }
}

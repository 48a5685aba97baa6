//! The outcome of one try of a request: a response, or a failure and whether to retry. Retries and
//! the choice of server are in `client`.

use std::time::Duration;

use bytes::Bytes;
use reqwest::{RequestBuilder, Response, StatusCode, header::RETRY_AFTER};
use serde_json::Value;

use crate::{
    error::{ClientError, ErrorKind},
    problem,
};

/// The hint for a client that cannot verify its server's certificate.
pub const TRUST: &str = "use the address that the server advertises, and trust its cluster with `swell login --ca-hash HASH` or --ca-file";
/// The longest wait before another try, whatever the server asks for.
pub const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// The largest answer that is read, in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The answer to a try that succeeded.
pub struct Success {
    pub value: Value,
    /// The server could not catch up with a leader, and answered from its own state.
    pub is_stale: bool,
}

/// A response whose body is read as it arrives, such as a log or an archive.
pub struct Download(pub(crate) Response);

impl Download {
    /// The next bytes of the body. `None` at its end.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        self.0.chunk().await.map_err(|error| {
            ClientError::new(ErrorKind::Unreachable, "unreachable", error.to_string())
        })
    }
}

/// Why one try of a request failed.
pub struct FailedTry {
    pub failure: ClientError,
    pub retryable: bool,
    /// The server's `Retry-After`.
    pub retry_after: Duration,
    /// The server may have received the request and acted on it.
    pub is_outcome_unknown: bool,
}

/// Sends `request` to the server at `addr`, and reads the answer as JSON.
pub async fn once(request: RequestBuilder, addr: &str) -> Result<Success, FailedTry> {
    let response = request.send().await.map_err(|error| unreachable(addr, &error))?;
    let status = response.status();
    let retry_after = retry_after(&response);
    let is_stale =
        response.headers().get("swell-consistency").is_some_and(|value| value == "local");
    let body = whole(response).await.map_err(|error| unreachable(addr, &error))?;
    if status.is_success() {
        let json = if body.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&body) };
        return json.map(|value| Success { value, is_stale }).map_err(|_| {
            let detail = format!("{addr} sent an answer that is not JSON");
            let failure = ClientError::new(ErrorKind::Failed, "not_json", detail)
                .hint("check that --addr is the address of a Groundswell server");
            FailedTry {
                failure,
                retryable: false,
                retry_after: Duration::ZERO,
                is_outcome_unknown: false,
            }
        });
    }

    let retryable = matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS
            | StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT
    ) && !is_final(&body);
    let failure = problem::failure(status, &body);

    // A leader may have appended the change before it lost its majority or stopped.
    let is_outcome_unknown = status == StatusCode::GATEWAY_TIMEOUT
        || matches!(failure.code.as_str(), "no_leader" | "stopped");
    Err(FailedTry { failure, retryable, retry_after, is_outcome_unknown })
}

/// The time that the server asks to wait, up to [`RETRY_DELAY_MAX`].
pub fn retry_after(response: &Response) -> Duration {
    let secs =
        response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    Duration::from_secs(secs.unwrap_or(0)).min(RETRY_DELAY_MAX)
}

/// Whether the problem says that a retry cannot succeed.
fn is_final(body: &[u8]) -> bool {
    let problem: Option<Value> = serde_json::from_slice(body).ok();
    problem.is_some_and(|problem| problem.get("retryable") == Some(&Value::Bool(false)))
}

/// The body, cut off after [`ANSWER_BYTES_MAX`].
pub async fn whole(mut response: Response) -> reqwest::Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() > ANSWER_BYTES_MAX {
            break;
        }
    }
    Ok(body)
}

/// The error for a failed connection. Every change carries an idempotency key, so a request whose
/// connection broke may be sent again.
pub fn unreachable(addr: &str, error: &reqwest::Error) -> FailedTry {
    let cause = innermost(error);
    // Match on the text, because the error's type is hidden inside several layers of `io::Error`.
    if cause.contains("invalid peer certificate") {
        let failure = ClientError::new(
            ErrorKind::NotAllowed,
            "untrusted",
            format!("failed to verify {addr}: {cause}"),
        )
        .hint(TRUST);
        return FailedTry {
            failure,
            retryable: false,
            retry_after: Duration::ZERO,
            is_outcome_unknown: false,
        };
    }

    let detail = if error.is_timeout() {
        format!("{addr} did not answer in time")
    } else {
        format!("failed to reach {addr}: {cause}")
    };
    let failure =
        ClientError::new(ErrorKind::Unreachable, "unreachable", detail).hint(advice(addr));
    let is_outcome_unknown = !error.is_builder() && !error.is_connect();
    FailedTry {
        failure,
        retryable: !error.is_builder(),
        retry_after: Duration::ZERO,
        is_outcome_unknown,
    }
}

/// The error for a stale answer that the command cannot use.
pub fn stale(addr: &str) -> FailedTry {
    let detail =
        format!("{addr} is out of touch with a leader, and this command needs the current state");
    let failure = ClientError::new(ErrorKind::Unreachable, "no_leader", detail)
        .hint("retry in a few seconds; `swell cluster status` shows the servers");
    // Wait as long as allowed before the retry. A stale answer arrives at once, but an election
    // takes seconds.
    FailedTry { failure, retryable: true, retry_after: RETRY_DELAY_MAX, is_outcome_unknown: false }
}

/// The failure for a server that did not answer in time.
pub fn no_answer(addr: &str, within: Duration) -> ClientError {
    ClientError::new(
        ErrorKind::Unreachable,
        "unreachable",
        format!("{addr} did not answer within {} s", within.as_secs()),
    )
    .hint(advice(addr))
}

/// What to do about a server that does not answer. Only a server on this machine has no TLS.
fn advice(addr: &str) -> &'static str {
    if addr.starts_with("http://") {
        return "start this machine's server with `systemctl start swell-server` (for a trial, \
            `swell dev`), or name your servers with --addr or SWELL_ADDR";
    }
    "check your network, and `systemctl status swell-server` on the servers; services and gateways \
    keep running without them, and `swell agent --status` on a target shows what runs there"
}

/// The message of the root cause of `error`.
pub fn innermost(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

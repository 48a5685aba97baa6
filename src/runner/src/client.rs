//! The cluster over the API port: reports, uploads and sources, at the server with which the runner had its last session. Knows nothing
//! of attempts but their keys.

use std::time::Duration;

use futures::future::BoxFuture;
use reqwest::{Body, StatusCode};
use serde::Deserialize;
use tokio::sync::watch;

use super::{
    GitSource,
    cluster::{Cluster, ClusterError},
};
use swell_artifacts::store::ByteStream;
use swell_model::{
    build::{
        assignment::AttemptKey,
        report::{AttemptReport, UploadKind},
    },
    digest::Digest,
    pipeline::Source,
};
use swell_system::error_chain::chain;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The largest answer that is read, in bytes.
const PROBLEM_BYTES_MAX: u64 = 2 << 20;

/// A client of the servers' API, with the runner's token.
pub(super) struct ApiClient {
    http: reqwest::Client,
    pub token: String,
    /// HOST:PORT. The session sets it before it passes on any assignment.
    pub server: watch::Sender<String>,
}

/// The parts of an error answer that decide what to do.
#[derive(Deserialize)]
struct Problem {
    code: String,
    detail: String,
    retryable: bool,
}

impl ApiClient {
    pub fn new(token: String) -> Result<Self, reqwest::Error> {
        let http = reqwest::Client::builder().connect_timeout(CONNECT_TIMEOUT).no_proxy().build()?;
        Ok(Self { http, token, server: watch::Sender::default() })
    }

    fn base(&self) -> String {
        format!("http://{}", self.server.borrow().trim_start_matches("http://"))
    }

    /// The way to fetch a pipeline's repository. The token goes to the runner's own server, never to an address that a pipeline names.
    pub fn git_source(&self, source: &Source) -> GitSource {
        match source {
            Source::Hosted(name) => GitSource { url: format!("{}/git/{name}.git", self.base()), token: Some(self.token.clone()) },
            Source::Remote(url) => GitSource { url: url.clone(), token: None },
        }
    }

    async fn post(&self, (build, attempt): AttemptKey, path: String, body: Body) -> Result<(), ClusterError> {
        let request = self.http.post(format!("{}/v1/attempts/{build}/{attempt}/{path}", self.base()));
        let sent = request.bearer_auth(&self.token).body(body).send().await;
        let response = sent.map_err(|error| ClusterError::Unavailable(chain(&error)))?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let is_small = response.content_length().is_some_and(|length| length <= PROBLEM_BYTES_MAX);
        let problem = if is_small { response.json::<Problem>().await.ok() } else { None };
        // A server that stops, or a token that is being replaced, says nothing of the attempt.
        let may_pass = matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::UNAUTHORIZED);
        Err(match problem {
            Some(problem) if problem.code == "stale_attempt" => ClusterError::Fenced,
            Some(problem) if problem.retryable || may_pass => ClusterError::Unavailable(problem.detail),
            Some(problem) => ClusterError::Refused(problem.detail),
            None => ClusterError::Unavailable(format!("the server answered {status}")),
        })
    }
}

impl Cluster for ApiClient {
    fn report(&self, attempt: AttemptKey, report: AttemptReport) -> BoxFuture<'_, Result<(), ClusterError>> {
        Box::pin(async move {
            let body = rmp_serde::to_vec_named(&report).map_err(|error| ClusterError::Refused(error.to_string()))?;
            self.post(attempt, "reports".to_owned(), body.into()).await
        })
    }

    fn upload(
        &self,
        attempt: AttemptKey,
        kind: UploadKind,
        digest: Digest,
        content: ByteStream,
    ) -> BoxFuture<'_, Result<(), ClusterError>> {
        Box::pin(self.post(attempt, format!("uploads/{}/{digest}", kind.name()), Body::wrap_stream(content)))
    }
}

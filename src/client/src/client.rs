//! The HTTP client of the API. It sends requests with the token and an idempotency key, and retries
//! them where that is safe. If several servers are configured, a retry goes to the next one. The
//! client is independent of the types of resources.

use std::{
    collections::BTreeSet,
    fs::File,
    os::fd::AsRawFd as _,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use reqwest::{
    Body, Certificate, Method, RequestBuilder, Response, StatusCode, Url, header::ACCEPT, redirect,
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio_util::io::ReaderStream;

use crate::{
    answer::Answer,
    api,
    error::{ClientError, ErrorKind, Result},
    problem,
    request::{Parts, Request},
    response::{
        Download, FailedTry, RETRY_DELAY_MAX, Success, TRUST, innermost, no_answer, once,
        retry_after, stale, unreachable, whole,
    },
    retry::jittered,
};
use swell_system::{backoff::Backoff, sockets::is_loopback};

/// Maximum number of tries of a request per server. With the delays between them, the last try
/// comes about two seconds after the first. That is short for a user who forgot to start a server,
/// and long enough for a leader election.
pub(crate) const TRIES_MAX: u32 = 5;
const RETRY_DELAY_FIRST: Duration = Duration::from_millis(150);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A connection that takes this long to fail was not refused: nothing answered it.
const SILENT_AFTER: Duration = Duration::from_secs(1);
/// Timeout for asking all servers at once whether they are there.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for each of the other servers when the client asks them to replace a stale answer.
const FRESH_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// After no server had a fresh answer, the client accepts stale answers for this long without
/// asking the others. A command that makes many reads therefore waits only once.
const STALE_ACCEPTED_FOR: Duration = Duration::from_secs(10);
/// A stale answer that comes this long after the previous one counts as a new outage, and prints a
/// new warning.
const STALE_WARNED_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// Consecutive missed probes after which a server counts as frozen during an upload. A single probe
/// may be lost because the upload saturates the link.
const PROBES_MISSED_MAX: u32 = 3;
/// Timeout for one try of an upload while the server still answers probes. An image pull may take
/// an hour per layer.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// A client for the servers of one cluster, with one token. It keeps using the same server for as
/// long as that server answers.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    servers: Arc<[Url]>,
    /// Index of the server that is asked next.
    present: Arc<AtomicUsize>,
    token: Option<String>,
    timeout: Duration,
    /// Receives the warning about stale answers.
    warn: Arc<dyn Fn(String) + Send + Sync>,
    accepts_stale: bool,
    /// The last time at which no server had a fresh answer.
    all_stale_at: Arc<Mutex<Option<Instant>>>,
}

/// Builds one try of a request for the given server.
type BuildTry<'a> = &'a (dyn Fn(&Url) -> Result<RequestBuilder> + Sync);

/// The kind of a request, which determines how timeouts, stale answers and failures are handled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Read,
    Change,
    /// A change whose duration grows with its size. The server may keep working after the last
    /// byte.
    Upload,
}

impl Client {
    /// Creates a client for `servers`, which must not be empty. It trusts the CA certificates in
    /// `authorities`, or the system's if there are none. `timeout` limits each try of a request.
    /// `warn` receives a sentence when only stale answers are available.
    pub fn new(
        servers: Vec<Url>,
        authorities: Vec<Certificate>,
        token: Option<String>,
        timeout: Duration,
        warn: Arc<dyn Fn(String) + Send + Sync>,
    ) -> Result<Self> {
        if let Some(url) = servers
            .iter()
            .find(|url| url.scheme() == "http" && !is_loopback(url.host_str().unwrap_or_default()))
        {
            let detail =
                format!("{} is not encrypted, which servers allow only on loopback", shown(url));
            return Err(ClientError::new(ErrorKind::Invalid, "usage", detail)
                .hint("write https:// in place of http://"));
        }

        // While a pager blocks the output, HTTP/2 pings would go unanswered and the connection
        // would be closed.
        let mut http = reqwest::Client::builder().http1_only();
        if !authorities.is_empty() || servers.iter().all(|url| url.scheme() == "http") {
            http = http.tls_certs_only(authorities);
        }

        // Redirects and proxies are disabled because they would receive the token.
        let http = http
            .redirect(redirect::Policy::none())
            .no_proxy()
            .connect_timeout(CONNECT_TIMEOUT)
            .user_agent(concat!("swell/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| {
                ClientError::new(
                    ErrorKind::Failed,
                    "client",
                    format!("failed to set up the HTTP client: {}", innermost(&error)),
                )
                .hint(TRUST)
            })?;

        Ok(Self {
            http,
            servers: servers.into(),
            present: Arc::default(),
            token,
            timeout,
            warn,
            accepts_stale: true,
            all_stale_at: Arc::default(),
        })
    }

    /// Returns a copy of this client whose reads fail on a stale answer, instead of printing a
    /// warning.
    pub fn refusing_stale(&self) -> Self {
        Self { accepts_stale: false, ..self.clone() }
    }

    /// The address of the server that answered last, without a slash at the end.
    pub fn addr(&self) -> &str {
        shown(&self.servers[self.present.load(Ordering::Relaxed)])
    }

    /// Whether a request may go to any of several servers.
    pub fn has_several_servers(&self) -> bool {
        self.servers.len() > 1
    }

    /// Whether requests carry a token.
    pub fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Sends `request`, with retries. All tries of a change carry the same idempotency key, so the
    /// change is made once.
    pub async fn send<T: DeserializeOwned>(&self, request: Request<T>) -> Result<Answer<T>> {
        Answer::read(self.exchange(&request.parts, TRIES_MAX).await?)
    }

    /// Sends `request` at most once to each server, for callers that poll.
    pub async fn send_once<T: DeserializeOwned>(&self, request: Request<T>) -> Result<Answer<T>> {
        Answer::read(self.exchange(&request.parts, 1).await?)
    }

    /// Sends `request` with the bytes of `file` as its body, or with an empty body. A try continues
    /// for as long as the server answers probes.
    pub async fn upload<T: DeserializeOwned>(
        &self,
        request: Request<T>,
        file: Option<&File>,
    ) -> Result<Answer<T>> {
        let parts = Parts { body: None, ..request.parts };
        let key = idempotency_key()?;
        let build = |server: &Url| {
            Ok(self
                .request(server, &parts)
                .timeout(UPLOAD_TIMEOUT)
                .header("idempotency-key", &key)
                .header("content-type", "application/octet-stream")
                .body(upload_body(file)?))
        };
        Answer::read(Box::pin(self.tries(RequestKind::Upload, TRIES_MAX, &build)).await?)
    }

    /// Sends a request whose response is a stream. The timeout covers only the response headers, so
    /// the caller must limit the time for the body.
    pub async fn download(&self, request: Request<Download>) -> Result<Download> {
        self.stream_from_any(|server| self.request(server, &request.parts)).await.map(Download)
    }

    /// Like `download`, but asks for server-sent events.
    pub(crate) async fn event_stream(&self, parts: &Parts) -> Result<Response> {
        self.stream_from_any(|server| {
            self.request(server, parts).header(ACCEPT, "text/event-stream")
        })
        .await
    }

    /// Sends a request at most `rounds` times to each server, and returns the response's JSON.
    pub(crate) async fn exchange(&self, parts: &Parts, rounds: u32) -> Result<Value> {
        let is_read = parts.method == Method::GET;
        let kind = if is_read { RequestKind::Read } else { RequestKind::Change };
        let key = if is_read { None } else { Some(idempotency_key()?) };
        let build = |server: &Url| {
            let request = self.request(server, parts).timeout(self.timeout);
            Ok(match &key {
                Some(key) => request.header("idempotency-key", key),
                None => request,
            })
        };
        Box::pin(self.tries(kind, rounds, &build)).await
    }

    async fn stream_from_any(&self, request: impl Fn(&Url) -> RequestBuilder) -> Result<Response> {
        let mut untried = self.servers.len();
        loop {
            let index = self.present.load(Ordering::Relaxed);
            let server = &self.servers[index];
            let began = Instant::now();
            let failure = match self.open_stream(shown(server), || request(server)).await {
                Err(failure) if failure.kind == ErrorKind::Unreachable => failure,
                done => return done,
            };
            self.leave(index);
            untried -= 1;
            let is_silent = began.elapsed() >= SILENT_AFTER;
            if untried == 0 || is_silent && !Box::pin(self.is_any_server_there()).await {
                return Err(self.of_all_servers(failure));
            }
        }
    }

    async fn open_stream(
        &self,
        addr: &str,
        request: impl Fn() -> RequestBuilder,
    ) -> Result<Response> {
        let mut attempt = 1;
        let response = loop {
            let answered = tokio::time::timeout(self.timeout, request().send())
                .await
                .map_err(|_| no_answer(addr, self.timeout))?;
            let response = answered.map_err(|error| unreachable(addr, &error).failure)?;
            if response.status() != StatusCode::TOO_MANY_REQUESTS || attempt == TRIES_MAX {
                break response;
            }
            tokio::time::sleep(retry_after(&response).max(RETRY_DELAY_FIRST)).await;
            attempt += 1;
        };

        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }

        let body = tokio::time::timeout(self.timeout, whole(response))
            .await
            .map_err(|_| no_answer(addr, self.timeout))?;
        Err(problem::failure(status, &body.unwrap_or_default()))
    }

    /// Switches from the server at `index` to the next one, unless another request has already
    /// switched.
    fn leave(&self, index: usize) {
        self.present
            .compare_exchange(
                index,
                (index + 1) % self.servers.len(),
                Ordering::Relaxed,
                Ordering::Relaxed,
            )
            .ok();
    }

    fn request(&self, server: &Url, parts: &Parts) -> RequestBuilder {
        let url = format!("{}{}", shown(server), parts.target());
        let mut request = self.http.request(parts.method.clone(), url);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        if let Some(body) = &parts.body {
            request = request.json(body);
        }
        request
    }

    /// Tries the servers in turn, for at most `rounds` rounds. Backs off only after a round in
    /// which every server failed.
    async fn tries(&self, kind: RequestKind, rounds: u32, request: BuildTry<'_>) -> Result<Value> {
        let mut backoff = Backoff::new(RETRY_DELAY_FIRST, RETRY_DELAY_MAX);
        let mut left = rounds as usize * self.servers.len();
        let mut answered: Option<FailedTry> = None;
        let mut stopped = BTreeSet::new();
        let mut is_in_doubt = false;
        let failure = loop {
            let index = self.present.load(Ordering::Relaxed);
            let server = &self.servers[index];
            let sent = request(server)?;
            let began = Instant::now();
            let tried = tokio::select! {
                tried = once(sent, shown(server)) => tried,
                error = Box::pin(self.until_frozen(server)), if kind == RequestKind::Upload => Err(error),
            };

            let error = match tried {
                Ok(success) if !success.is_stale || kind != RequestKind::Read => {
                    return Ok(success.value);
                }
                Ok(success) if self.accepts_stale => {
                    return Box::pin(self.fresh_or(success.value, index, request)).await;
                }
                Ok(_) => stale(shown(server)),
                Err(error) => error,
            };

            is_in_doubt |= error.is_outcome_unknown && kind != RequestKind::Read;
            // One stopped server does not mean that the others have stopped, so try them all.
            let is_last_try = if error.failure.code == "stopped" {
                stopped.insert(index);
                stopped.len() == self.servers.len()
            } else {
                !error.retryable
            };

            if is_last_try {
                break error.failure;
            }
            self.leave(index);
            left -= 1;

            let silent_after = if error.is_outcome_unknown {
                self.timeout.max(CONNECT_TIMEOUT)
            } else {
                SILENT_AFTER
            };
            let is_silent = error.failure.code == "unreachable" && began.elapsed() >= silent_after;
            if is_silent && !Box::pin(self.is_any_server_there()).await {
                break error.failure;
            }

            // Prefer an earlier server's error response to the less useful "unreachable" of this
            // server.
            let error = match answered.take() {
                Some(earlier) if error.failure.code == "unreachable" => earlier,
                _ => error,
            };
            if left == 0 {
                break error.failure;
            }
            if left.is_multiple_of(self.servers.len()) {
                tokio::time::sleep(jittered(backoff.next_delay()).max(error.retry_after)).await;
            } else {
                answered = Some(error);
            }
        };

        let failure = self.of_all_servers(failure);
        // If the server refused the change itself, the outcome is known. Had an earlier try
        // succeeded, the idempotency key would have returned that success.
        if is_in_doubt && !matches!(failure.kind, ErrorKind::Invalid | ErrorKind::Conflict) {
            return Err(failure
                .and_detail("the request may have taken effect, so check before you repeat it"));
        }
        Err(failure)
    }

    /// Asks all servers at once, so that a person does not wait for the timeout of each in turn.
    async fn is_any_server_there(&self) -> bool {
        let mut probes = tokio::task::JoinSet::new();
        for server in self.servers.iter() {
            let probe = self.request(server, &api::get_liveness().parts);
            probes.spawn(probe.timeout(PROBE_TIMEOUT).send());
        }

        while let Some(probed) = probes.join_next().await {
            if matches!(probed, Ok(Ok(_))) {
                return true;
            }
        }
        false
    }

    /// Adds to the last failure of a request that the other servers were tried too.
    fn of_all_servers(&self, failure: ClientError) -> ClientError {
        if failure.code != "unreachable" || !self.has_several_servers() {
            return failure;
        }
        failure.and_detail(&format!("none of the {} servers answers", self.servers.len()))
    }

    /// Probes `server`, and returns when it no longer answers. A silent upload does not show that
    /// the server is frozen, because the server may still be working on it.
    async fn until_frozen(&self, server: &Url) -> FailedTry {
        let mut missed = 0;
        while missed < PROBES_MISSED_MAX {
            tokio::time::sleep(self.timeout / 2).await;
            let probe = self.request(server, &api::get_liveness().parts).timeout(self.timeout);
            missed = if probe.send().await.is_ok() { 0 } else { missed + 1 };
        }
        FailedTry {
            failure: no_answer(shown(server), self.timeout),
            retryable: true,
            retry_after: Duration::ZERO,
            is_outcome_unknown: true,
        }
    }

    /// Asks each other server once for a fresh answer, to replace the `stale` answer of the server
    /// at `index`. If none has one, returns `stale` and prints one warning per outage.
    async fn fresh_or(&self, stale: Value, index: usize, request: BuildTry<'_>) -> Result<Value> {
        let all_stale_at = *self.all_stale_at.lock();
        if all_stale_at.is_some_and(|at| at.elapsed() < STALE_ACCEPTED_FOR) {
            return Ok(stale);
        }

        for step in 1..self.servers.len() {
            let other = (index + step) % self.servers.len();
            let request =
                request(&self.servers[other])?.timeout(self.timeout.min(FRESH_ANSWER_TIMEOUT));
            if let Ok(Success { value, is_stale: false }) =
                once(request, shown(&self.servers[other])).await
            {
                self.present.store(other, Ordering::Relaxed);
                return Ok(value);
            }
        }

        let before = self.all_stale_at.lock().replace(Instant::now());
        if before.is_none_or(|at| at.elapsed() >= STALE_WARNED_AGAIN_AFTER) {
            let addr = shown(&self.servers[index]);
            let warning =
                format!("{addr} is out of touch with a leader, so this may be out of date");
            (self.warn)(format!("{warning}; see `swell cluster status`"));
        }
        Ok(stale)
    }
}

/// Formats a server's address for display, without a trailing slash.
pub(crate) fn shown(server: &Url) -> &str {
    server.as_str().trim_end_matches('/')
}

fn idempotency_key() -> Result<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| {
        ClientError::new(
            ErrorKind::Failed,
            "random",
            format!("failed to read random bytes from the system: {error}"),
        )
    })?;
    Ok(hex::encode(bytes))
}

/// The body for one try of an upload. It reads the file from the start, with its own offset.
fn upload_body(file: Option<&File>) -> Result<Body> {
    let Some(file) = file else { return Ok(Body::from("")) };
    let reopened = File::open(format!("/proc/self/fd/{}", file.as_raw_fd())).map_err(|error| {
        let detail = format!("failed to open the file to upload: {error}");
        ClientError::new(ErrorKind::Failed, "io", detail)
    })?;
    let chunks = ReaderStream::with_capacity(tokio::fs::File::from_std(reopened), 256 << 10);
    Ok(Body::wrap_stream(chunks))
}

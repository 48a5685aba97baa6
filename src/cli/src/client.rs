//! The HTTP client of the API. It sends requests with the token and an idempotency key, and retries
//! them where that is safe. If several servers are configured, a retry goes to the next one. The
//! client is independent of the types of resources.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use reqwest::{
    Certificate, Method, RequestBuilder, Response, StatusCode, Url, header::HeaderMap, redirect,
};
use serde_json::Value;

use super::{
    failure::{Exit, Failure, Result},
    output::Output,
    problem,
    response::{
        RETRY_DELAY_MAX, RequestError, Success, TRUST, innermost, no_answer, once, retry_after,
        stale, unreachable, whole,
    },
    retry::Backoff,
};
use swell_system::sockets::is_loopback;

/// Maximum number of tries of a request per server. With the delays between them, the last try
/// comes about two seconds after the first. That is short for a user who forgot to start a server,
/// and long enough for a leader election.
const TRIES_MAX: u32 = 5;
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
/// The page size that the client requests for lists.
pub const PAGE_ITEMS: usize = 500;
/// Maximum number of pages read from one list. This is ten times what the largest fleet needs.
pub const PAGES_MAX: usize = 1000;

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
    output: Arc<Output>,
    accepts_stale: bool,
    /// The last time at which no server had a fresh answer.
    all_stale_at: Arc<Mutex<Option<Instant>>>,
}

/// The kind of a request, which determines how timeouts, stale answers and failures are handled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Read,
    Change,
    /// A change whose duration grows with its size. The server may keep working after the last
    /// byte.
    Upload,
}

/// Reads a list page by page.
pub struct Pages<'a> {
    client: &'a Client,
    path: &'a [&'a str],
    query: Vec<(&'a str, String)>,
    /// Cursor of the next page. `None` for the first page.
    cursor: Option<String>,
    is_at_end: bool,
}

impl Pages<'_> {
    /// Reads the next page, which has at most `limit` items and may be empty. Returns `None` after
    /// the last page.
    pub async fn read(&mut self, limit: usize) -> Result<Option<Vec<Value>>> {
        if self.is_at_end {
            return Ok(None);
        }
        let mut query = self.query.clone();
        query.push(("limit", limit.clamp(1, PAGE_ITEMS).to_string()));
        if let Some(cursor) = &self.cursor {
            // Later pages of the event log continue from the cursor, no longer from `after`.
            query.retain(|(name, _)| *name != "after");
            query.push(("cursor", cursor.clone()));
        }

        let page = self.client.get(self.path, &query).await?;
        self.cursor = page["next"].as_str().map(str::to_owned);
        self.is_at_end = self.cursor.is_none();
        Ok(Some(page["items"].as_array().cloned().unwrap_or_default()))
    }

    pub fn is_at_end(&self) -> bool {
        self.is_at_end
    }
}

impl Client {
    /// Creates a client for `servers`, which must not be empty. It trusts the CA certificates in
    /// `authorities`, or the system's if there are none. `timeout` limits each try of a request.
    pub fn new(
        servers: Vec<Url>,
        authorities: Vec<Certificate>,
        token: Option<String>,
        timeout: Duration,
        output: Arc<Output>,
    ) -> Result<Self> {
        if let Some(url) = servers
            .iter()
            .find(|url| url.scheme() == "http" && !is_loopback(url.host_str().unwrap_or_default()))
        {
            let detail =
                format!("{} is not encrypted, which servers allow only on loopback", shown(url));
            return Err(Failure::usage(detail).hint("write https:// in place of http://"));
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
                Failure::new(
                    Exit::Failed,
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
            output,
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

    /// Sends a GET, with retries. `path` is a list of segments, which may contain any characters.
    pub async fn get(&self, path: &[&str], query: &[(&str, String)]) -> Result<Value> {
        self.tries(RequestKind::Read, TRIES_MAX, |server| {
            Ok(self.request(server, Method::GET, path, query).timeout(self.timeout))
        })
        .await
    }

    /// Sends a GET at most once to each server, for callers that poll.
    pub async fn get_once(&self, path: &[&str]) -> Result<Value> {
        self.tries(RequestKind::Read, 1, |server| {
            Ok(self.request(server, Method::GET, path, &[]).timeout(self.timeout))
        })
        .await
    }

    /// Sends a POST, with retries under one idempotency key: the change is made once.
    pub async fn post(&self, path: &[&str], body: &Value) -> Result<Value> {
        self.change(path, &[], Some(body)).await
    }

    /// Sends a POST with `body`, or a DELETE if `body` is `None`.
    pub async fn change(
        &self,
        path: &[&str],
        query: &[(&str, String)],
        body: Option<&Value>,
    ) -> Result<Value> {
        let key = idempotency_key()?;
        let request = |server: &Url| match body {
            Some(body) => self.request(server, Method::POST, path, query).json(body),
            None => self.request(server, Method::DELETE, path, query),
        };
        self.tries(RequestKind::Change, TRIES_MAX, |server| {
            Ok(request(server).timeout(self.timeout).header("idempotency-key", &key))
        })
        .await
    }

    /// Uploads bytes with a POST. `body` is called once per try. A try continues for as long as the
    /// server answers probes.
    pub async fn upload(
        &self,
        path: &[&str],
        query: &[(&str, String)],
        body: impl Fn() -> Result<reqwest::Body>,
    ) -> Result<Value> {
        let key = idempotency_key()?;
        let request = |server: &Url| {
            self.request(server, Method::POST, path, query).header("idempotency-key", &key)
        };
        self.tries(RequestKind::Upload, TRIES_MAX, |server| {
            Ok(request(server)
                .timeout(UPLOAD_TIMEOUT)
                .header("content-type", "application/octet-stream")
                .body(body()?))
        })
        .await
    }

    /// All items of a list.
    pub async fn list_all(&self, path: &[&str], query: &[(&str, String)]) -> Result<Vec<Value>> {
        self.list(path, query, usize::MAX).await
    }

    /// The first `limit` items of a list, read from as many pages as needed. Fails if that takes
    /// more than [`PAGES_MAX`] pages.
    pub async fn list(
        &self,
        path: &[&str],
        query: &[(&str, String)],
        limit: usize,
    ) -> Result<Vec<Value>> {
        if let (items, None) = self.search(path, query, limit, PAGES_MAX).await? {
            return Ok(items);
        }
        let detail = format!("the list /{} does not end after {PAGES_MAX} pages", path.join("/"));
        Err(Failure::new(Exit::Failed, "list_too_long", detail)
            .hint("ask for fewer items, with a filter or a lower --limit"))
    }

    /// Reads up to `limit` items from the first `pages` pages of a list. If those pages have fewer
    /// items and the list continues, also returns the cursor of the remainder.
    pub async fn search(
        &self,
        path: &[&str],
        query: &[(&str, String)],
        limit: usize,
        pages: usize,
    ) -> Result<(Vec<Value>, Option<String>)> {
        let mut items = Vec::new();
        let mut list = self.pages(path, query);
        for _ in 0..pages {
            items.extend(list.read(limit - items.len()).await?.into_iter().flatten());
            if list.is_at_end() || items.len() >= limit {
                items.truncate(limit);
                return Ok((items, None));
            }
        }
        Ok((items, list.cursor))
    }

    /// Returns a reader for the pages of a list, without sending a request yet.
    pub fn pages<'a>(&'a self, path: &'a [&'a str], query: &[(&'a str, String)]) -> Pages<'a> {
        Pages { client: self, path, query: query.to_vec(), cursor: None, is_at_end: false }
    }

    /// Sends a GET whose response is a stream. The timeout covers only the response headers, so the
    /// caller must limit the time for the body.
    pub async fn stream(
        &self,
        path: &[&str],
        query: &[(&str, String)],
        headers: HeaderMap,
    ) -> Result<Response> {
        self.stream_from_any(|server| {
            self.request(server, Method::GET, path, query).headers(headers.clone())
        })
        .await
    }

    /// Like `stream`, but sends a POST. The request must be safe to repeat.
    pub async fn download(&self, path: &[&str], body: &Value) -> Result<Response> {
        self.stream_from_any(|server| self.request(server, Method::POST, path, &[]).json(body))
            .await
    }

    async fn stream_from_any(&self, request: impl Fn(&Url) -> RequestBuilder) -> Result<Response> {
        let mut untried = self.servers.len();
        loop {
            let index = self.present.load(Ordering::Relaxed);
            let server = &self.servers[index];
            let began = Instant::now();
            let failure = match self.open_stream(shown(server), || request(server)).await {
                Err(failure) if failure.exit() == Exit::Unreachable => failure,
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

    fn request(
        &self,
        server: &Url,
        method: Method,
        path: &[&str],
        query: &[(&str, String)],
    ) -> RequestBuilder {
        let mut url = server.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(path);
        }
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let mut request = self.http.request(method, url);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        request
    }

    /// Tries the servers in turn, for at most `rounds` rounds. Backs off only after a round in
    /// which every server failed.
    async fn tries(
        &self,
        kind: RequestKind,
        rounds: u32,
        request: impl Fn(&Url) -> Result<RequestBuilder>,
    ) -> Result<Value> {
        let mut backoff = Backoff::new(RETRY_DELAY_FIRST, RETRY_DELAY_MAX);
        let mut left = rounds as usize * self.servers.len();
        let mut answered = None;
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
            let is_last_try = if error.failure.code() == "stopped" {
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
            let is_silent =
                error.failure.code() == "unreachable" && began.elapsed() >= silent_after;
            if is_silent && !Box::pin(self.is_any_server_there()).await {
                break error.failure;
            }

            // Prefer an earlier server's error response to the less useful "unreachable" of this
            // server.
            let error: RequestError =
                answered.take().filter(|_| error.failure.code() == "unreachable").unwrap_or(error);
            if left == 0 {
                break error.failure;
            }
            if left.is_multiple_of(self.servers.len()) {
                tokio::time::sleep(backoff.wait().max(error.retry_after)).await;
            } else {
                answered = Some(error);
            }
        };

        let failure = self.of_all_servers(failure);
        // If the server refused the change itself, the outcome is known. Had an earlier try
        // succeeded, the idempotency key would have returned that success.
        if is_in_doubt && !matches!(failure.exit(), Exit::Usage | Exit::Conflict) {
            return Err(failure
                .and_detail("the request may have taken effect, so check before you repeat it"));
        }
        Err(failure)
    }

    /// Asks all servers at once, so that a person does not wait for the timeout of each in turn.
    async fn is_any_server_there(&self) -> bool {
        let mut probes = tokio::task::JoinSet::new();
        for server in self.servers.iter() {
            let probe = self.request(server, Method::GET, &["livez"], &[]);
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
    fn of_all_servers(&self, failure: Failure) -> Failure {
        if failure.code() != "unreachable" || !self.has_several_servers() {
            return failure;
        }
        failure.and_detail(&format!("none of the {} servers answers", self.servers.len()))
    }

    /// Probes `server`, and returns when it no longer answers. A silent upload does not show that
    /// the server is frozen, because the server may still be working on it.
    async fn until_frozen(&self, server: &Url) -> RequestError {
        let mut missed = 0;
        while missed < PROBES_MISSED_MAX {
            tokio::time::sleep(self.timeout / 2).await;
            let probe = self.request(server, Method::GET, &["livez"], &[]).timeout(self.timeout);
            missed = if probe.send().await.is_ok() { 0 } else { missed + 1 };
        }
        RequestError {
            failure: no_answer(shown(server), self.timeout),
            retryable: true,
            retry_after: Duration::ZERO,
            is_outcome_unknown: true,
        }
    }

    /// Asks each other server once for a fresh answer, to replace the `stale` answer of the server
    /// at `index`. If none has one, returns `stale` and prints one warning per outage.
    async fn fresh_or(
        &self,
        stale: Value,
        index: usize,
        request: impl Fn(&Url) -> Result<RequestBuilder>,
    ) -> Result<Value> {
        let all_stale_at = *self.all_stale_at.lock().unwrap_or_else(PoisonError::into_inner);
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

        let before = self
            .all_stale_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .replace(Instant::now());
        if before.is_none_or(|at| at.elapsed() >= STALE_WARNED_AGAIN_AFTER) {
            let addr = shown(&self.servers[index]);
            self.output
                .warn(format!("{addr} is out of touch with a leader, so this may be out of date; see `swell cluster status`"));
        }
        Ok(stale)
    }
}

/// Formats a server's address for display, without a trailing slash.
pub fn shown(server: &Url) -> &str {
    server.as_str().trim_end_matches('/')
}

fn idempotency_key() -> Result<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| {
        Failure::new(
            Exit::Failed,
            "random",
            format!("failed to read random bytes from the system: {error}"),
        )
    })?;
    Ok(hex::encode(bytes))
}

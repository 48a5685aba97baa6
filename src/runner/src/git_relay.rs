//! Lets git fetch hosted repositories without access to the runner's key. Git connects to this
//! relay on loopback with a password that is valid only here. The relay forwards the request to the
//! runner's current server.

use std::{convert::Infallible, io, net::Ipv4Addr, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::{
    Method, Request, Response, StatusCode, Uri,
    body::Incoming,
    header::{AUTHORIZATION, HeaderMap},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use reqwest::Body;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tokio_util::task::AbortOnDropHandle;

use swell_session::Servers;
use swell_system::{error_chain::chain, sockets};
use swell_values::{digest::Digest, ids::RepositoryName};

/// Maximum concurrent connections; further ones wait. Each fetch uses one.
const CONNECTIONS_MAX: usize = 256;
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const HEAD_BYTES_MAX: usize = 64 << 10;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The headers of git's protocol that are forwarded, in both directions.
const PASSED: [&str; 3] = ["content-type", "content-encoding", "git-protocol"];

/// A relay that serves until it is dropped.
pub(super) struct GitRelay {
    /// The base URL on loopback, without a trailing slash.
    pub url: String,
    pub password: String,
    _serving: AbortOnDropHandle<()>,
}

impl GitRelay {
    pub fn start(servers: Servers) -> io::Result<Self> {
        let mut random = [0; 32];
        getrandom::fill(&mut random).map_err(|error| io::Error::other(error.to_string()))?;
        let listener = sockets::listen((Ipv4Addr::LOCALHOST, 0).into())?;
        let password = hex::encode(random);
        let url = format!("http://{}", listener.local_addr()?);
        let serving = tokio::spawn(accept(listener, servers, Digest::of(password.as_bytes())));
        Ok(Self { url, password, _serving: AbortOnDropHandle::new(serving) })
    }
}

async fn accept(listener: TcpListener, servers: Servers, password: Digest) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => drop(connections.spawn(serve(stream, servers.clone(), password))),
                Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
            },
        }
    }
}

/// Serves one connection. It needs no timeout here, because the fetch has its own. A fetch that is
/// cut off because the runner switched servers is retried.
async fn serve(stream: TcpStream, servers: Servers, password: Digest) {
    stream.set_nodelay(true).ok();
    let service = service_fn(|request| relay(request, servers.clone(), password));
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    tokio::select! {
        _ = http.serve_connection(TokioIo::new(stream), service) => {}
        () = servers.moved() => {}
    }
}

async fn relay(
    request: Request<Incoming>,
    servers: Servers,
    password: Digest,
) -> Result<Response<Body>, Infallible> {
    let (head, body) = request.into_parts();
    let path = match fetch_path(&head.method, &head.uri) {
        Some(path) if password_of(&head.headers) == Some(password) => path,
        _ => return Ok(answer(StatusCode::FORBIDDEN, HeaderMap::new(), Body::default())),
    };
    let request = servers
        .http()
        .request(head.method, servers.present() + path)
        .headers(passed(&head.headers));
    Ok(match request.body(Body::wrap(body)).send().await {
        Ok(response) => answer(response.status(), passed(response.headers()), response.into()),
        Err(error) => {
            tracing::warn!(error = chain(&error), "failed to pass a request of git on");
            answer(StatusCode::BAD_GATEWAY, HeaderMap::new(), Body::default())
        }
    })
}

/// Path and query, if the request is one of the two that a fetch consists of.
fn fetch_path<'a>(method: &Method, uri: &'a Uri) -> Option<&'a str> {
    let path = uri.path_and_query()?.as_str();
    let (repository, rest) = path.strip_prefix("/git/")?.split_once(".git/")?;
    let is_fetch = matches!(
        (method.as_str(), rest),
        ("GET", "info/refs?service=git-upload-pack") | ("POST", "git-upload-pack")
    );
    (is_fetch && repository.parse::<RepositoryName>().is_ok()).then_some(path)
}

/// Returns a hash of the request's password, so that comparing it leaks nothing through timing.
fn password_of(headers: &HeaderMap) -> Option<Digest> {
    let decoded =
        STANDARD.decode(headers.get(AUTHORIZATION)?.as_bytes().strip_prefix(b"Basic ")?).ok()?;
    decoded.rsplit(|byte| *byte == b':').next().map(Digest::of)
}

fn passed(headers: &HeaderMap) -> HeaderMap {
    let passed = headers.iter().filter(|(name, _)| PASSED.contains(&name.as_str()));
    passed.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn answer(status: StatusCode, headers: HeaderMap, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    response
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn relay_passes_on_only_fetches_with_its_password() {
        let relay =
            GitRelay::start(Servers::local(vec!["127.0.0.1:1".to_owned()], "token").unwrap())
                .unwrap();
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
        for (path, password, status) in [
            ("/git/shop.git/git-upload-pack", relay.password.as_str(), 502),
            ("/git/shop.git/git-upload-pack", "token", 403),
            ("/git/shop.git/git-receive-pack", relay.password.as_str(), 403),
            ("/v1/attempts/b1/1/reports", relay.password.as_str(), 403),
        ] {
            let response = client
                .post(format!("{}{path}", relay.url))
                .basic_auth("git", Some(password))
                .send()
                .await;
            assert_eq!(response.unwrap().status(), status, "{path}");
        }

        assert_eq!(
            fetch_path(&Method::POST, &Uri::from_static("/git/../v1/renew?.git/git-upload-pack")),
            None
        );
    }
}

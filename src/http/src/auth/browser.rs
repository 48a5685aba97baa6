//! The credentials of browsers.
//!
//! A session has two halves, because browsers send a cookie to every port of a host, and thus also
//! to any service deployed there. One half is the cookie. It holds the hash of a person's token and
//! the hash of a session key, sealed with the cluster's seal key. The other half is the session
//! key, which the page sends itself.
//!
//! Only ended sessions are recorded in state. Every server accepts the others, for as long as it
//! accepts their token.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use hyper::{
    HeaderMap, StatusCode, Uri,
    header::{AUTHORIZATION, COOKIE, HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL},
    http::uri::Authority,
};
use serde::{Deserialize, Serialize};

use crate::problem::Problem;
use swell_records::token::BrowserSession;
use swell_security::SealKey;
use swell_values::{digest::Digest, units::Timestamp};

/// The subprotocol that the server selects, so that it does not echo the subprotocol that carries
/// the session key.
pub const SUBPROTOCOL: &str = "swell";
const KEY_SUBPROTOCOL: &str = "swell.session.";

/// Maximum number of cookies with our name that are tried. Other services on the same host can set
/// such cookies too.
const COOKIES_MAX: usize = 8;

/// The kinds of passes. A pass sealed as one kind cannot be opened as the other.
#[derive(Debug, Clone, Copy)]
pub enum PassKind {
    Link,
    Session,
}

impl PassKind {
    fn purpose(self) -> &'static str {
        match self {
            Self::Link => "sign-in link",
            Self::Session => "browser session",
        }
    }
}

/// A time-limited right to act as the holder of a token.
#[derive(Serialize, Deserialize)]
pub struct Pass {
    /// Hash of the token's secret.
    pub token: Digest,
    /// Hash of a random secret: the key of a session, or the identity of a link.
    pub key: Digest,
    pub expires_at: Timestamp,
    /// Zero in the passes of version 0.1.0.
    #[serde(default)]
    pub begun_at: Timestamp,
    /// Whether the token exists only for this session, and so ends with it.
    #[serde(default)]
    pub owns_token: bool,
}

impl Pass {
    /// The pass as the list of ended sessions names it.
    pub fn session(&self) -> BrowserSession {
        BrowserSession { begun_at: self.begun_at, key: self.key }
    }

    /// Encodes the pass as text that only this cluster's servers can read or create.
    pub fn seal(&self, seal_key: &SealKey, kind: PassKind) -> Result<String, Problem> {
        let bytes = rmp_serde::to_vec(self).map_err(Problem::internal)?;
        Ok(URL_SAFE_NO_PAD
            .encode(seal_key.seal(kind.purpose(), &bytes).map_err(Problem::internal)?))
    }

    /// Decodes a sealed pass. Returns `None` if `text` is not a pass of this kind and cluster, or
    /// has expired.
    pub fn open(text: &str, seal_key: &SealKey, kind: PassKind, now: Timestamp) -> Option<Self> {
        let bytes = seal_key.open(kind.purpose(), &URL_SAFE_NO_PAD.decode(text).ok()?).ok()?;
        rmp_serde::from_slice(&bytes).ok().filter(|pass: &Self| now < pass.expires_at)
    }
}

/// The key of a session, from `Authorization` or from the subprotocols of a WebSocket.
pub fn session_key(headers: &HeaderMap) -> Option<&str> {
    match headers.get(AUTHORIZATION) {
        Some(value) => value.to_str().ok()?.strip_prefix("Session "),
        None => {
            let mut protocols = headers.get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?.split(',');
            protocols.find_map(|protocol| protocol.trim().strip_prefix(KEY_SUBPROTOCOL))
        }
    }
}

/// Returns the pass that the request's session key and cookie together prove. None if the request
/// has no session key.
pub fn session_pass(
    headers: &HeaderMap,
    uri: &Uri,
    seal_key: &SealKey,
    now: Timestamp,
) -> Result<Option<Pass>, Problem> {
    let Some(key) = session_key(headers) else { return Ok(None) };
    let name = cookie_name(headers, uri);
    let key = Digest::of(key.as_bytes());
    let cookies =
        headers.get_all(COOKIE).iter().flat_map(|list| list.as_bytes().split(|byte| *byte == b';'));
    let values = cookies.filter_map(|cookie| {
        str::from_utf8(cookie).ok()?.trim().strip_prefix(&name)?.strip_prefix('=')
    });
    let mut passes = values
        .take(COOKIES_MAX)
        .filter_map(|value| Pass::open(value, seal_key, PassKind::Session, now));

    passes.find(|pass| pass.key == key).map(Some).ok_or_else(session_ended)
}

/// The error for a session that is no longer accepted.
pub fn session_ended() -> Problem {
    let detail = "the session of this browser has ended";
    Problem::new(StatusCode::UNAUTHORIZED, "unauthorized", detail, "sign in again")
}

/// Returns a `Set-Cookie` value that stores `value` for `seconds`. Zero seconds deletes the cookie.
pub fn cookie(headers: &HeaderMap, uri: &Uri, value: &str, seconds: u64) -> String {
    // A proxy may have terminated TLS, so the page's origin decides whether the cookie is secure.
    let is_secure =
        headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
    let secure = if is_secure { "; Secure" } else { "" };
    format!(
        "{}={value}; Max-Age={seconds}; Path=/v1; HttpOnly; SameSite=Strict{secure}",
        cookie_name(headers, uri)
    )
}

/// The cookie's name includes the port, so that sessions with several servers on one host do not
/// overwrite each other.
fn cookie_name(headers: &HeaderMap, uri: &Uri) -> String {
    format!(
        "swell-session-{}",
        authority(headers, uri).and_then(|authority| authority.port_u16()).unwrap_or(0)
    )
}

fn authority(headers: &HeaderMap, uri: &Uri) -> Option<Authority> {
    uri.authority().cloned().or_else(|| headers.get(HOST)?.as_bytes().try_into().ok())
}

/// Refuses a request from a page of another origin, whatever its credential. Programs other than
/// browsers send no `Origin`.
pub fn check_origin(headers: &HeaderMap, uri: &Uri) -> Result<(), Problem> {
    let Some(origin) = headers.get(ORIGIN) else { return Ok(()) };
    let origin = Uri::try_from(origin.as_bytes()).ok().filter(|origin| origin.scheme().is_some());
    if origin
        .and_then(|origin| origin.authority().cloned())
        .is_some_and(|origin| Some(origin) == authority(headers, uri))
    {
        return Ok(());
    }

    let hint = "open the dashboard at this server's own address; a proxy in front of it must pass the `Host` header unchanged";
    Err(Problem::new(
        StatusCode::FORBIDDEN,
        "cross_origin",
        "the request comes from a page of another origin",
        hint,
    ))
}

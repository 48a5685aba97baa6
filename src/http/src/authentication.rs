//! Authentication: finds the principal that a request's token proves, and holds the request to that token while it lasts. Knows nothing
//! of what a role may do.

use std::sync::Arc;

use axum::{extract::Request, response::Response};
use base64::Engine as _;
use hyper::{HeaderMap, Method, StatusCode, Uri, header::AUTHORIZATION};

use super::{
    app::{App, existing},
    caller::{Caller, unauthorized},
    denials::anonymous,
    peer::Peer,
    problem::Problem,
    request_classes::{RequestClass, hold},
    token_uses::TokenUse,
};
use swell_model::{
    event::Subject,
    principal::{Origin, Principal},
    tables::key,
    token::{Denial, Token},
    units::Timestamp,
};
use swell_security::tokens;
use swell_system::clock::unix_ms;

/// The sender of a request, for one hash and one read of state. `basic_too`: the token may come as git sends it.
pub fn authenticate(app: &App, request: &Request, basic_too: bool) -> Result<Principal, Problem> {
    // No denial: git always asks without a token first.
    let secret = secret(request.headers(), basic_too)
        .ok_or_else(|| unauthorized("the request has no `Authorization: Bearer TOKEN` header"))?;
    let peer = request.extensions().get::<Arc<Peer>>().ok_or_else(|| Problem::internal("a request has no peer"))?;
    let token = app.read_here(|view| Ok(Token::find(view, &tokens::hash(&secret))?))?;
    let origin = Origin { token: token.as_ref().map(Token::id), address: peer.address };
    let Some(token) = token else {
        app.denials.record(anonymous().with_origin(origin), Denial::UnknownToken, &line(request.method(), request.uri()));
        return Err(unauthorized("the token does not belong to this cluster"));
    };
    let (id, sender) = (token.id(), token.grant.holder().with_origin(origin));
    let Some(denial) = token.denial(Timestamp(unix_ms())) else { return Ok(sender) };
    let (end, hint) = match denial {
        Denial::TokenExpired => ("has expired", format!("ask an administrator to run `swell token renew {id}`")),
        _ => ("was revoked", "ask an administrator for a new one, then run `swell login`".to_owned()),
    };
    let detail = format!("the token {id} of {sender} {end}");
    app.denials.record(sender, denial, &line(request.method(), request.uri()));
    Err(Problem::new(StatusCode::UNAUTHORIZED, "unauthorized", detail, hint))
}

/// Reads the token with which `caller` was authenticated.
pub fn token_of(app: &App, caller: &Principal) -> Result<Token, Problem> {
    let id = caller.origin.as_ref().and_then(|origin| origin.token).ok_or_else(|| unauthorized("the request has no token"))?;
    app.read_here(|view| existing(view, &key(id.0), || Subject::Token(id)))
}

/// A request as a denial records it: without the query, which may hold secrets.
pub fn line(method: &Method, uri: &Uri) -> String {
    format!("{method} {}", uri.path())
}

fn secret(headers: &HeaderMap, basic_too: bool) -> Option<String> {
    let (scheme, rest) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(rest.trim().to_owned());
    }
    if !(basic_too && scheme.eq_ignore_ascii_case("basic")) {
        return None;
    }
    let decoded = String::from_utf8(base64::engine::general_purpose::STANDARD.decode(rest.trim()).ok()?).ok()?;
    let (login, password) = decoded.split_once(':')?;
    // Git asks for a user name and a password; people paste the token into either.
    Some(if password.is_empty() { login } else { password }.to_owned())
}

/// An authenticated request while its endpoint answers it.
pub struct Authenticated {
    sender: Principal,
    method: Method,
    uri: Uri,
    /// None for reads and changes, which end within the request time-out.
    token_use: Option<(TokenUse, Arc<Peer>)>,
}

impl Authenticated {
    /// Lets a long request end with its token. None if the request needed no token.
    pub fn begin(app: &App, class: RequestClass, request: &Request) -> Option<Self> {
        let Caller(sender) = request.extensions().get::<Caller>()?.clone();
        let (token, peer) = (sender.origin.as_ref()?.token?, request.extensions().get::<Arc<Peer>>()?);
        let is_long = !matches!(class, RequestClass::Read | RequestClass::Change);
        let token_use = is_long.then(|| (app.token_uses.begin(token, peer), Arc::clone(peer)));
        Some(Self { sender, method: request.method().clone(), uri: request.uri().clone(), token_use })
    }

    /// Records a denial by the endpoint, and keeps the token in use for as long as the answer or the WebSocket lasts.
    pub fn answered(self, app: &App, response: Response) -> Response {
        if response.status() == StatusCode::FORBIDDEN {
            app.denials.record(self.sender, Denial::Forbidden, &line(&self.method, &self.uri));
        }
        match self.token_use {
            Some((token_use, peer)) if response.status() == StatusCode::SWITCHING_PROTOCOLS => peer.hold(token_use),
            Some((token_use, _)) => return hold(response, token_use),
            None => {}
        }
        response
    }
}

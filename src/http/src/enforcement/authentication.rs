//! Authentication: finds the principal behind a request's token or certificate, and ends long
//! requests when that credential ends. Does not decide what a role may do.

use std::sync::Arc;

use axum::{extract::Request, response::Response};
use base64::Engine as _;
use hyper::{HeaderMap, Method, StatusCode, Uri, header::AUTHORIZATION, http::request::Parts};

use crate::{
    app::{App, existing},
    auth::{
        access_rules::{Needs, Rule},
        browser,
        caller::{Caller, unauthorized},
        denials::anonymous,
        peer::Peer,
        token_uses::{Admission, TokenUse},
    },
    limits::request_classes::{RequestClass, hold},
    problem::Problem,
};
use swell_records::{
    tables::key,
    token::{Credential, Denial, Token},
};
use swell_rules::authentication::token::proof::{Finding, Proof, Usage};
use swell_security::tokens;
use swell_values::{
    principal::{Origin, Principal},
    subject::Subject,
};

const JOIN_AGAIN: &str = "remove `identity` from the machine's data directory, and start it with --join and a token from `swell cluster token`";

/// Identifies the sender of a request by its browser session or token, or else by the TLS key of
/// its connection. Only a request that would be refused has to wait for newer state.
pub async fn authenticate(app: &App, request: &Parts, needs: Needs) -> Result<Principal, Problem> {
    let peer = request.extensions.get::<Arc<Peer>>().ok_or_else(|| {
        Problem::internal("the server has no record of this request's connection")
    })?;
    let Parts { headers, uri, method, .. } = request;
    let pass = browser::session_pass(headers, uri, app.secrets.seal_key(), app.node.now())?;
    let token = match &pass {
        Some(pass) => Some(pass.token),
        None => secret(headers, needs == Needs::Git).map(|secret| tokens::hash(&secret)),
    };

    let proof = match (token, &peer.key) {
        (Some(hash), _) => Proof::Secret(hash, peer.address),
        (None, Some(key)) => Proof::Key(key.hash),
        // No denial is recorded, because git always tries without a token first.
        (None, None) => {
            return Err(unauthorized("the request has no `Authorization: Bearer TOKEN` header"));
        }
    };

    let usage = match needs {
        Needs::JoinToken => Usage::Join,
        Needs::Certificate => Usage::Renewal,
        _ => Usage::Other,
    };
    let sender = prove(app, proof, usage, peer, || line(method, uri)).await?;
    if let Some(pass) = pass
        && token_of(app, &sender)?.ended_sessions.contains(&pass.session())
    {
        return Err(browser::session_ended());
    }
    Ok(sender)
}

/// Returns the holder of the token that `proof` identifies. A refusal is recorded with the text
/// from `request`.
pub async fn prove(
    app: &App,
    proof: Proof,
    usage: Usage,
    peer: &Peer,
    request: impl FnOnce() -> String,
) -> Result<Principal, Problem> {
    let check = || app.read_here(|view| Ok(proof.check(view, usage, app.node.now())?));
    let mut finding = check()?;
    if matches!(
        finding,
        Finding::Unknown
            | Finding::Denied(
                _,
                Denial::TokenExpired
                    | Denial::CertificateExpired
                    | Denial::AccessEnded
                    | Denial::TokenSuspended
            )
    ) {
        // The token may have just been created or renewed on another server. The future is boxed
        // because few requests get here.
        Box::pin(app.token_freshness.wait(&app.node)).await?;
        finding = check()?;
    }

    let holder = |token: &Token| {
        token.grant.holder().with_origin(Origin { token: Some(token.id()), address: peer.address })
    };
    let (sender, (denial, problem)) = match finding {
        Finding::Valid(token) => return Ok(holder(&token)),
        Finding::Denied(token, denial) => (holder(&token), (denial, denied(&token, denial, usage))),
        Finding::Unknown => (
            anonymous().with_origin(Origin { token: None, address: peer.address }),
            unknown(proof, usage),
        ),
    };
    app.denials.record(sender, denial, &request());
    Err(problem)
}

fn unknown(proof: Proof, usage: Usage) -> (Denial, Problem) {
    let (denial, detail, hint) = match (proof, usage) {
        (Proof::Key(_), _) => (
            Denial::UnknownCertificate,
            "the certificate does not belong to an agent, runner or gateway of this cluster",
            JOIN_AGAIN,
        ),
        (_, Usage::Join) => (
            Denial::UnknownToken,
            "the join token does not belong to this cluster",
            "`swell cluster token` makes one",
        ),
        _ => {
            return (
                Denial::UnknownToken,
                unauthorized("the token does not belong to this cluster"),
            );
        }
    };
    (denial, Problem::new(StatusCode::UNAUTHORIZED, "unauthorized", detail, hint))
}

fn denied(token: &Token, denial: Denial, usage: Usage) -> Problem {
    let id = token.id();
    let holder = token.grant.holder();
    let (subject, replace) = match token.credential {
        Credential::Secret => (
            format!("the token {id} of {holder}"),
            "ask an administrator for a new one, then run `swell login`",
        ),
        Credential::SignIn { .. } => {
            (format!("the sign-in of {}", holder.name), "run `swell login`")
        }
        Credential::Key => (format!("the certificate {id} of {holder}"), JOIN_AGAIN),
        Credential::Join { .. } => {
            (format!("the join token {id}"), "`swell cluster token` makes another")
        }
    };

    let renew = format!("ask an administrator to run `swell token renew {id}`");
    let join = "start the machine with --join and a token from `swell cluster token`";
    let (code, fault, hint) = match (denial, usage) {
        (_, Usage::Other) if token.is_sign_in() => ("unauthorized", "has ended", replace),
        (Denial::AccessEnded, _) => (
            "unauthorized",
            "is suspended, because the identity provider no longer confirms its holder",
            "sign in through the provider, in the dashboard or with `swell login`",
        ),
        (Denial::TokenSuspended, _) => (
            "unauthorized",
            "is suspended, because the cluster was restored",
            "an administrator reviews access with the token in a server's data directory \
             (`tokens/admin`), and then runs `swell cluster resume-access`",
        ),
        (Denial::TokenRevoked, _) => ("unauthorized", "was revoked", replace),
        (Denial::TokenExpired, _) => ("unauthorized", "has expired", renew.as_str()),
        (Denial::CertificateExpired, _) => {
            ("certificate_expired", "has expired", "the machine renews it by itself")
        }
        (Denial::CertificateNeeded, _) => {
            ("unauthorized", "is valid only on the machine of a server", join)
        }
        (_, Usage::Join) => ("forbidden", "is not a join token", join),
        (_, Usage::Renewal) => ("forbidden", "is not a certificate", renew.as_str()),
        (_, Usage::Other) => ("forbidden", "can only be used to join the cluster", join),
    };

    let status =
        if denial == Denial::Forbidden { StatusCode::FORBIDDEN } else { StatusCode::UNAUTHORIZED };
    Problem::new(status, code, format!("{subject} {fault}"), hint)
}

/// Reads the token with which `caller` was authenticated.
pub fn token_of(app: &App, caller: &Principal) -> Result<Token, Problem> {
    let id = caller
        .origin
        .as_ref()
        .and_then(|origin| origin.token)
        .ok_or_else(|| unauthorized("the request has no token"))?;
    app.read_here(|view| existing(view, &key(id.0), || Subject::Token(id)))
}

/// Describes a request for the record of a denial. The query is left out, because it may contain
/// secrets.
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
    let decoded =
        String::from_utf8(base64::engine::general_purpose::STANDARD.decode(rest.trim()).ok()?)
            .ok()?;
    let (login, password) = decoded.split_once(':')?;
    // Git asks for a user name and a password; people paste the token into either.
    Some(if password.is_empty() { login } else { password }.to_owned())
}

/// An authenticated request that its endpoint is handling.
pub struct Authenticated {
    sender: Principal,
    method: Method,
    uri: Uri,
    /// `None` for reads and changes, which end within the request timeout.
    token_use: Option<(TokenUse, Arc<Peer>)>,
}

impl Authenticated {
    /// Registers a long request so that it is cut off when its token ends. Returns `None` if the
    /// request needed no token.
    pub fn begin(app: &App, rule: &Rule, request: &Request) -> Option<Self> {
        let Caller(sender) = request.extensions().get::<Caller>()?.clone();
        let token = sender.origin.as_ref()?.token?;
        let peer = request.extensions().get::<Arc<Peer>>()?;
        let is_long = rule.streams
            || !matches!(
                rule.class,
                RequestClass::Read | RequestClass::Change | RequestClass::Certificates
            );
        let token_use = is_long.then(|| {
            let seal_key = app.secrets.seal_key();
            let pass =
                browser::session_pass(request.headers(), request.uri(), seal_key, app.node.now());
            let session = pass.ok().flatten().map(|pass| pass.session());
            let admission = Admission { sender: sender.clone(), session };
            (
                app.token_uses.begin(token, admission, peer, rule.class.needs_majority()),
                Arc::clone(peer),
            )
        });
        Some(Self {
            sender,
            method: request.method().clone(),
            uri: request.uri().clone(),
            token_use,
        })
    }

    /// Records a denial if the endpoint refused the request. Keeps the token registered as in use
    /// for as long as the response or the WebSocket lasts.
    pub fn answered(self, app: &App, response: Response) -> Response {
        if response.status() == StatusCode::FORBIDDEN {
            app.denials.record(self.sender, Denial::Forbidden, &line(&self.method, &self.uri));
        }
        match self.token_use {
            Some((token_use, peer)) if response.status() == StatusCode::SWITCHING_PROTOCOLS => {
                peer.hold(token_use)
            }
            Some((token_use, _)) => return hold(response, token_use),
            None => {}
        }
        response
    }
}

//! `/v1/sign-in-links` and `/v1/browser-sessions`: how a browser gets a session for a person's
//! token.

use std::{sync::Arc, time::Instant};

use axum::{
    Extension, Json,
    extract::State,
    response::{IntoResponse, Response},
};
use hyper::{
    HeaderMap, StatusCode, Uri,
    header::{CACHE_CONTROL, SET_COOKIE},
};

use crate::{
    app::App,
    auth::{
        browser::{self, Pass, PassKind},
        caller::Caller,
        peer::Peer,
    },
    enforcement::authentication::{prove, token_of},
    input::Body,
    limits::request_classes::RequestClass,
    problem::Problem,
};
use swell_api::{
    access::token::{BrowserSessionView, SignIn, SignInLinkView},
    open::Open,
};
use swell_records::{
    person::PersonAction,
    token::{Credential, Token, TokenAction},
};
use swell_rules::{
    apply::dry_run,
    authentication::token::proof::{Proof, Usage},
};
use swell_security::tokens;
use swell_values::{
    digest::Digest,
    ids::TokenId,
    principal::{Origin, Principal, Role},
    units::Millis,
};
use swell_wire::interfaces::Proposal;

/// Lifetime of a sign-in link. It is far shorter than the time for which state remembers that a
/// link was used.
const LINK_LIFETIME: Millis = Millis::from_secs(600);

/// Lifetime of a session that may make changes. A viewer's session lasts as long as its token,
/// which suits wall displays.
const SESSION_LIFETIME: Millis = Millis::from_secs(7 * 86_400);

/// Creates the code for a sign-in link. One browser can use it within ten minutes to sign in as the
/// caller. Requires a token, not a browser session.
#[utoipa::path(
    post, path = "/v1/sign-in-links", operation_id = "createSignInLink", tag = "tokens",
    responses((status = OK, body = SignInLinkView)),
)]
pub async fn create_link(
    State(app): State<App>,
    Caller(caller): Caller,
    headers: HeaderMap,
) -> Result<Json<SignInLinkView>, Problem> {
    if browser::session_key(&headers).is_some() {
        // Otherwise a session could renew itself for as long as its token lasts.
        return Err(Problem::new(
            StatusCode::FORBIDDEN,
            "forbidden",
            "a session cannot create links",
            "run `swell ui`",
        ));
    }

    let (_, key) = random_key()?;
    let pass = Pass {
        token: token_of(&app, &caller)?.hash,
        key,
        expires_at: app.node.now().plus(LINK_LIFETIME),
        begun_at: app.node.now(),
        owns_token: false,
    };
    Ok(Json(SignInLinkView {
        code: pass.seal(app.secrets.seal_key(), PassKind::Link)?,
        expires_at: pass.expires_at.0,
    }))
}

/// Signs a browser in. The response body has one half of the session, and the cookie has the other.
/// A viewer's session lasts as long as its token. Other sessions last at most seven days. Signing
/// in with a link needs a majority of the servers; signing in with a token does not.
#[utoipa::path(
    post, path = "/v1/browser-sessions", operation_id = "createBrowserSession", tag = "tokens",
    request_body = SignIn, responses((status = OK, body = BrowserSessionView)),
)]
pub async fn create_session(
    State(app): State<App>,
    Extension(peer): Extension<Arc<Peer>>,
    uri: Uri,
    headers: HeaderMap,
    Body(SignIn { token, code }): Body<SignIn>,
) -> Result<Response, Problem> {
    let now = app.node.now();
    let seal_key = app.secrets.seal_key();
    let (hash, link) = match (token, code) {
        (Some(token), None) => (tokens::hash(token.trim()), None),
        (None, Some(code)) => {
            let link = Pass::open(&code, seal_key, PassKind::Link, now)
                .ok_or_else(|| bad_link("has expired, or is incomplete"))?;
            (link.token, Some(link.session()))
        }
        _ => {
            return Err(Problem::unprocessable(
                "a sign-in takes either `token` or `code`",
                "send one of the two",
            ));
        }
    };

    let person = prove_token(&app, hash, &peer, &uri).await?;
    if !person.role.is_person() {
        let detail = format!("the token's role is {}, and only people can sign in", person.role);
        return Err(Problem::new(
            StatusCode::FORBIDDEN,
            "forbidden",
            detail,
            "use the token of a viewer, developer or admin",
        ));
    }

    let token = token_of(&app, &person)?;
    if let Some(link) = link {
        if token.ended_sessions.contains(&link) {
            return Err(bad_link("has expired"));
        }
        use_link(&app, link.key, TokenAction::RecordLinkUse { token: token.id() }, person.clone())
            .await?;
    }

    begin_session(&app, &headers, &uri, person, false)
}

/// Returns the holder of the token whose secret has `hash`.
pub(super) async fn prove_token(
    app: &App,
    hash: Digest,
    peer: &Peer,
    uri: &Uri,
) -> Result<Principal, Problem> {
    prove(app, Proof::Secret(hash, peer.address), Usage::Other, peer, || {
        format!("POST {}", uri.path())
    })
    .await
}

/// Answers with a new session for the token of `person`. A session that `owns_token` revokes the
/// token when it is signed out.
pub(super) fn begin_session(
    app: &App,
    headers: &HeaderMap,
    uri: &Uri,
    person: Principal,
    owns_token: bool,
) -> Result<Response, Problem> {
    let now = app.node.now();
    let token = token_of(app, &person)?;
    let expires_at = match token.credential {
        Credential::SignIn { ends_at } => ends_at,
        _ if person.role == Role::Viewer => token.expires_at,
        _ => token.expires_at.min(now.plus(SESSION_LIFETIME)),
    };

    let (key, key_hash) = random_key()?;
    let pass = Pass { token: token.hash, key: key_hash, expires_at, begun_at: now, owns_token };
    let sealed = pass.seal(app.secrets.seal_key(), PassKind::Session)?;
    let cookie = browser::cookie(headers, uri, &sealed, expires_at.since(now).0 / 1000);
    let session = BrowserSessionView {
        key,
        role: Open::Known(person.role),
        name: person.name,
        expires_at: expires_at.0,
    };
    Ok(([(SET_COOKIE, cookie), (CACHE_CONTROL, "no-store".to_owned())], Json(session))
        .into_response())
}

/// Records the use of a link. The idempotency key ensures that a link is used only once in the
/// whole cluster.
async fn use_link(
    app: &App,
    link: Digest,
    action: TokenAction,
    person: Principal,
) -> Result<(), Problem> {
    let proposal = Proposal {
        idempotency_key: Some(format!("link:{}", link.hex())),
        ..Proposal::new(action, person)
    };
    if app.proposer.propose(proposal).await?.replayed {
        Err(bad_link("was used already"))
    } else {
        Ok(())
    }
}

fn bad_link(fault: &str) -> Problem {
    Problem::new(
        StatusCode::UNAUTHORIZED,
        "unauthorized",
        format!("the link {fault}"),
        "run `swell ui` for a new one",
    )
}

/// A secret of 256 bits, and its hash.
fn random_key() -> Result<(String, Digest), Problem> {
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(Problem::internal)?;
    let key = Digest::of(&random).hex().to_string();
    let hash = Digest::of(key.as_bytes());
    Ok((key, hash))
}

/// Signs a browser out. No server accepts the session afterward, even from someone who has copied
/// it. This needs a majority of the servers.
#[utoipa::path(
    delete, path = "/v1/browser-sessions", operation_id = "deleteBrowserSession", tag = "tokens",
    responses((status = NO_CONTENT)),
)]
pub async fn delete_session(
    State(app): State<App>,
    Extension(peer): Extension<Arc<Peer>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let pass = browser::session_pass(&headers, &uri, app.secrets.seal_key(), app.node.now());
    if let Ok(Some(pass)) = pass
        && let Some(token) = token_of_open_session(&app, &pass).await?
    {
        // Without a quota, any token could fill the log by signing in and out.
        let holder = token.grant.holder();
        if let Err(exceeded) = app.quotas.admit(Some(&holder), RequestClass::Hook, Instant::now()) {
            return Ok(exceeded.answer(Some(&holder)));
        }

        let session = if pass.owns_token { None } else { Some(pass.session()) };
        propose_for(&app, &peer, token.hash, PersonAction::SignOut { token: token.id(), session })
            .await?;
    }
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, browser::cookie(&headers, &uri, "", 0))])
        .into_response())
}

/// The token of `pass`. None if the session has already ended.
async fn token_of_open_session(app: &App, pass: &Pass) -> Result<Option<Token>, Problem> {
    app.token_freshness.wait(&app.node).await?;
    let token = app.read_here(|view| Ok(Token::find(view, &pass.token)?))?;
    Ok(token.filter(|token| !token.is_revoked && !token.ended_sessions.contains(&pass.session())))
}

/// Proposes an action on behalf of a verified sender, so that its events have the sender's address
/// and token. The sender has no quota yet, so an action that would fail is not proposed.
pub(super) async fn propose_for(
    app: &App,
    peer: &Peer,
    token: Digest,
    action: PersonAction,
) -> Result<(), Problem> {
    let origin = Origin { token: Some(TokenId::of(&token)), address: peer.address };
    let proposal = Proposal::new(action, Principal::system("sign-in").with_origin(origin));
    let action = proposal.action.clone();
    let by = proposal.principal.clone();
    app.read_latest(move |view| Ok(dry_run(view, action, by, None)?)).await?;
    app.proposer.propose(proposal).await?;
    Ok(())
}

//! `/v1/sign-in-links` and `/v1/browser-sessions`: how a browser gets a session for a person's
//! token.

use std::sync::Arc;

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
    problem::Problem,
};
use swell_api::{
    access::token::{BrowserSessionView, SignIn, SignInLinkView},
    open::Open,
};
use swell_records::token::TokenAction;
use swell_rules::token::proof::{Proof, Usage};
use swell_security::tokens;
use swell_values::{
    digest::Digest,
    principal::{Principal, Role},
    units::{Millis, Timestamp},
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
            (link.token, Some(link.key))
        }
        _ => {
            return Err(Problem::unprocessable(
                "a sign-in takes either `token` or `code`",
                "send one of the two",
            ));
        }
    };

    let person = prove(&app, Proof::Secret(hash, peer.address), Usage::Other, &peer, || {
        format!("POST {}", uri.path())
    })
    .await?;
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
        use_link(&app, link, TokenAction::RecordLinkUse { token: token.id() }, person.clone())
            .await?;
    }

    let end =
        if person.role == Role::Viewer { Timestamp(u64::MAX) } else { now.plus(SESSION_LIFETIME) };
    let (key, key_hash) = random_key()?;
    let expires_at = token.expires_at.min(end);
    let sealed =
        Pass { token: hash, key: key_hash, expires_at }.seal(seal_key, PassKind::Session)?;
    let cookie = browser::cookie(&headers, &uri, &sealed, expires_at.since(now).0 / 1000);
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

/// Signs a browser out by deleting its cookie. If someone has copied both halves of the session,
/// revoke its token instead.
#[utoipa::path(
    delete, path = "/v1/browser-sessions", operation_id = "deleteBrowserSession", tag = "tokens",
    responses((status = NO_CONTENT)),
)]
pub async fn delete_session(uri: Uri, headers: HeaderMap) -> Response {
    (StatusCode::NO_CONTENT, [(SET_COOKIE, browser::cookie(&headers, &uri, "", 0))]).into_response()
}

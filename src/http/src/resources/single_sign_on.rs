//! `/v1/sso` and `/v1/logins`: how a browser, and through it a terminal, signs in with the identity
//! provider. Nothing is proposed for a sender whom the provider has not confirmed.

use std::sync::Arc;

use axum::{Extension, Json, extract::State, response::Response};
use hyper::{HeaderMap, StatusCode, Uri, header::ORIGIN};

use super::{
    people::provider_settings,
    sign_in::{begin_session, propose_for, prove_token},
};
use crate::{
    app::App,
    auth::{caller::Caller, peer::Peer},
    enforcement::authentication::token_of,
    input::Body,
    problem::Problem,
    sso::{
        connection::{REFRESH_TOKEN, refused},
        flow::{FlowSecret, code_hash},
    },
};
use swell_api::access::{
    sso::{
        ConfirmLogin, FinishSso, LoginTokenView, LoginView, REDIRECT_PATH, RedeemLogin,
        SignInOptionsView, SsoFlowView,
    },
    token::BrowserSessionView,
};
use swell_integrations::oidc::Flow;
use swell_records::{
    authority::Authority,
    person::{ConfirmedLogin, IdentityProvider, PersonAction},
    tables::ReadTables as _,
    token::Token,
};
use swell_security::tokens;
use swell_values::digest::Digest;

/// Says whether people can sign in through an identity provider.
#[utoipa::path(
    get, path = "/v1/sso", operation_id = "getSignInOptions", tag = "people",
    responses((status = OK, body = SignInOptionsView)),
)]
pub async fn options(State(app): State<App>) -> Result<Json<SignInOptionsView>, Problem> {
    app.read_here(|view| {
        Ok(Json(SignInOptionsView {
            sso: IdentityProvider::get(view)?.is_some(),
            ca: Authority::read(view)?.map(|authority| authority.root),
        }))
    })
}

/// Begins a browser's sign-in at the identity provider. The provider sends the browser back to
/// `/ui/sign-in` at the request's `Origin`.
#[utoipa::path(
    post, path = "/v1/sso/begin", operation_id = "beginSso", tag = "people",
    responses((status = OK, body = SsoFlowView)),
)]
pub async fn begin(
    State(app): State<App>,
    headers: HeaderMap,
) -> Result<Json<SsoFlowView>, Problem> {
    let settings = provider_settings(&app)?;
    let secret = FlowSecret::generate(app.node.now())?;
    let flow = flow_of(&app, &secret, &settings, &headers)?;

    let _place = app.sso.admit()?;
    let url = app.sso.provider(&settings).await?.authorization_url(&flow)?;
    Ok(Json(SsoFlowView { url, flow: secret.into_text() }))
}

/// Signs a browser in with the code from the identity provider. Any server can finish what another
/// began. The response body has one half of the session, and the cookie has the other.
#[utoipa::path(
    post, path = "/v1/sso/finish", operation_id = "finishSso", tag = "people",
    request_body = FinishSso, responses((status = OK, body = BrowserSessionView)),
)]
pub async fn finish(
    State(app): State<App>,
    Extension(peer): Extension<Arc<Peer>>,
    uri: Uri,
    headers: HeaderMap,
    Body(answer): Body<FinishSso>,
) -> Result<Response, Problem> {
    let settings = provider_settings(&app)?;
    let secret = FlowSecret::parse(answer.flow, app.node.now())?;
    let flow = flow_of(&app, &secret, &settings, &headers)?;
    if Digest::of(answer.state.as_bytes()) != Digest::of(flow.state.as_bytes()) {
        return Err(refused("the state does not belong to this browser's sign-in"));
    }
    if answer.iss.is_some_and(|issuer| issuer != settings.issuer) {
        return Err(refused("the code comes from another issuer"));
    }

    // No secret has this hash, so only the browser's session can use the token.
    let token = secret.derive(app.secrets.seal_key(), "browser token");
    let _place = app.sso.admit()?;
    app.token_freshness.wait(&app.node).await?;
    if is_token(&app, &token)? {
        return Err(refused("the code was used already"));
    }

    let provider = app.sso.provider(&settings).await?;
    let signed_in = provider.exchange(&flow, answer.code).await?;
    let refresh_token = app.sso.seal(REFRESH_TOKEN, signed_in.refresh_token)?;
    let claims = Box::new(signed_in.claims);
    propose_for(&app, &peer, token, PersonAction::SignIn { claims, refresh_token, token }).await?;

    let person = prove_token(&app, token, &peer, &uri).await?;
    begin_session(&app, &headers, &uri, person, true)
}

/// Derives the values of a browser's sign-in. They hold only for one provider and one origin.
fn flow_of(
    app: &App,
    secret: &FlowSecret,
    settings: &IdentityProvider,
    headers: &HeaderMap,
) -> Result<Flow, Problem> {
    let Some(origin) = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()) else {
        return Err(Problem::unprocessable(
            "the request has no `Origin` header",
            "sign in with the dashboard, or with `swell login`",
        ));
    };
    let derive = |name: &str| {
        let purpose = format!("{name} {origin} {}", settings.issuer);
        secret.derive(app.secrets.seal_key(), &purpose).hex()
    };
    Ok(Flow {
        redirect_uri: format!("{origin}{REDIRECT_PATH}"),
        state: derive("state"),
        nonce: derive("nonce"),
        verifier: derive("verifier"),
    })
}

fn is_token(app: &App, hash: &Digest) -> Result<bool, Problem> {
    app.read_here(|view| Ok(Token::find(view, hash)?.is_some()))
}

/// Begins the login of a program, which a person then confirms in a browser on any machine.
#[utoipa::path(
    post, path = "/v1/logins", operation_id = "beginLogin", tag = "people",
    responses((status = OK, body = LoginView)),
)]
pub async fn begin_login(State(app): State<App>) -> Result<Json<LoginView>, Problem> {
    provider_settings(&app)?;
    let secret = FlowSecret::generate(app.node.now())?;
    Ok(Json(LoginView {
        code: secret.login_code(app.secrets.seal_key()),
        flow: secret.into_text(),
    }))
}

/// Lets the program that shows the code act as the caller, who must have signed in through the
/// identity provider.
#[utoipa::path(
    post, path = "/v1/logins/confirm", operation_id = "confirmLogin", tag = "people",
    request_body = ConfirmLogin, responses((status = NO_CONTENT)),
)]
pub async fn confirm_login(
    State(app): State<App>,
    Extension(peer): Extension<Arc<Peer>>,
    Caller(caller): Caller,
    Body(ConfirmLogin { code }): Body<ConfirmLogin>,
) -> Result<StatusCode, Problem> {
    let token = token_of(&app, &caller)?;
    let action = PersonAction::ConfirmLogin { code: code_hash(&code)?, sign_in: token.id() };
    propose_for(&app, &peer, token.hash, action).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the token of a login once a person has confirmed its code. A repeated request gets the
/// same token.
#[utoipa::path(
    post, path = "/v1/logins/redeem", operation_id = "redeemLogin", tag = "people",
    request_body = RedeemLogin, responses((status = OK, body = LoginTokenView)),
)]
pub async fn redeem_login(
    State(app): State<App>,
    Extension(peer): Extension<Arc<Peer>>,
    Body(RedeemLogin { flow }): Body<RedeemLogin>,
) -> Result<Json<LoginTokenView>, Problem> {
    provider_settings(&app)?;
    let seal_key = app.secrets.seal_key();
    let flow = FlowSecret::parse(flow, app.node.now())?;
    let secret = format!("swell_member_{}", flow.derive(seal_key, "login token").hex());
    let token = tokens::hash(&secret);

    if !is_token(&app, &token)? {
        let code = code_hash(&flow.login_code(seal_key))?;
        let confirmed: Option<ConfirmedLogin> =
            app.read_here(|view| Ok(view.get(&ConfirmedLogin::key_of(&code))?))?;
        if confirmed.is_none() {
            return Ok(Json(LoginTokenView { token: None }));
        }
        propose_for(&app, &peer, token, PersonAction::RedeemLogin { code, token }).await?;
    }
    Ok(Json(LoginTokenView { token: Some(secret) }))
}

/// Ends the sign-in that the caller's token belongs to. A token that an administrator created stays
/// valid.
#[utoipa::path(
    delete, path = "/v1/logins", operation_id = "endLogin", tag = "people",
    responses((status = NO_CONTENT)),
)]
pub async fn end_login(
    State(app): State<App>,
    Extension(peer): Extension<Arc<Peer>>,
    Caller(caller): Caller,
) -> Result<StatusCode, Problem> {
    let token = token_of(&app, &caller)?;
    if token.is_sign_in() {
        let action = PersonAction::SignOut { token: token.id(), session: None };
        propose_for(&app, &peer, token.hash, action).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

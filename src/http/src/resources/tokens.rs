//! `/v1/tokens`: the tokens of people and machines. A token's secret appears only in the response
//! that creates it.

use std::{collections::BTreeSet, net::IpAddr};

use axum::{Json, extract::State};
use hyper::StatusCode;

use crate::{
    app::{Answer, App, existing},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::{
    access::token::{NewToken, Renewal, TokenFilter, TokenView},
    request::Why,
};
use swell_records::{
    command::Outcome,
    rejection::Rejection,
    tables::{Key, ReadTables, key},
    token::{Grant, TargetGrant, Token, TokenAction, TokenByName, default_lifetime},
};
use swell_rules::authorization::access::{Permission, Resource};
use swell_security::tokens;
use swell_values::{
    ids::{EnvironmentName, TokenId},
    principal::Role,
    subject::Subject,
    units::Millis,
};

/// Lists tokens by the names of their holders. Expired and revoked tokens are kept for at least 30
/// days. A team's owner must name one of its service accounts as `holder`.
#[utoipa::path(
    get, path = "/v1/tokens", operation_id = "listTokens", tag = "tokens",
    params(TokenFilter), responses((status = OK, body = Page<TokenView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<TokenFilter>,
) -> Result<Json<Page<TokenView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<Cursor> = page::cursor(&query.cursor)?;
    let now = app.node.now();
    app.read(move |view| {
        let holder = Resource::of_holder(query.holder.as_deref().unwrap_or_default());
        rights.check(view, Permission::ManageMembers, &holder)?;

        let scan = page::scan(
            query.holder.as_deref().map_or_else(Key::all, key),
            after.map(|cursor| cursor.0),
        );
        let (items, last) = page::collect_indexed(view, scan, limit, |listed: &TokenByName| {
            let has_role = |token: &Token| query.role.is_none_or(|role| role == token.grant.role);
            let Some(token) = view.get(&key(listed.token.0))?.filter(has_role) else {
                return Ok(None);
            };
            let state = token.shown_state(view, now)?;
            Ok(query
                .state
                .is_none_or(|wanted| wanted == state)
                .then(|| TokenView::new(&token, state)))
        })?;
        Ok(Json(Page {
            items,
            next: last.map(|last| format!("{}.{}", last.token, last.name)),
            as_of: view.applied(),
        }))
    })
    .await
}

/// A position in the index of names, written `ID.NAME`.
struct Cursor(Key);

impl std::str::FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (id, name) = text.split_once('.').ok_or(())?;
        Ok(Self(key(name).then(id.parse::<TokenId>().map_err(drop)?.0)))
    }
}

fn requested_grant(new: NewToken) -> Result<Grant, Rejection> {
    let NewToken { name, role, region, zone, labels, all_environments, .. } = new;
    let addresses: BTreeSet<IpAddr> = parsed("addresses", &new.addresses)?;
    let environments = granted_environments(role, &new.environments, all_environments)?;
    let is_of_target = role == Role::Agent
        || region.is_some()
        || zone.is_some()
        || !labels.is_empty()
        || !addresses.is_empty();
    let [region, zone] = [region, zone].map(|given| given.unwrap_or_else(|| "default".to_owned()));
    let target = is_of_target.then_some(TargetGrant { region, zone, labels, addresses });
    Ok(Grant { role, name, target, environments })
}

/// Returns the environments that a gateway's token grants. `None` if it grants all environments, or
/// if the role is not a gateway.
pub(super) fn granted_environments(
    role: Role,
    names: &[String],
    all_environments: bool,
) -> Result<Option<BTreeSet<EnvironmentName>>, Rejection> {
    let environments: BTreeSet<EnvironmentName> = parsed("environments", names)?;
    if all_environments != (role == Role::Gateway && environments.is_empty()) {
        let why =
            "a gateway's token needs either --env or --all-envs, and other tokens take neither";
        return Err(Rejection::Invalid { what: "environments".into(), why: why.into() });
    }
    Ok((!environments.is_empty()).then_some(environments))
}

pub(super) fn parsed<T: Ord + std::str::FromStr<Err: ToString>>(
    what: &str,
    texts: &[String],
) -> Result<BTreeSet<T>, Rejection> {
    let invalid = |error: T::Err| Rejection::Invalid { what: what.into(), why: error.to_string() };
    texts.iter().map(|text| text.parse().map_err(invalid)).collect()
}

/// Creates a token. The cluster keeps only the hash of its secret, so a repeated `Idempotency-Key`
/// is answered with 409.
#[utoipa::path(
    post, path = "/v1/tokens", operation_id = "createToken", tag = "tokens",
    request_body = NewToken, responses((status = CREATED, body = TokenView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(mut new): Body<NewToken>,
) -> Result<Answer<TokenView>, Problem> {
    let secret = tokens::generate(new.role).map_err(Problem::internal)?;
    let hash = tokens::hash(&secret);
    let lifetime = new.lifetime_ms.map_or(default_lifetime(new.role), Millis);
    let why = new.why.take();
    let action =
        TokenAction::Create { hash, grant: Box::new(requested_grant(new)?), lifetime, why };
    let outcome = app.propose(caller, guards, action).await?;
    created(&app, &outcome, TokenId::of(&hash), secret)
}

/// The only response that shows `secret`.
pub(super) fn created(
    app: &App,
    outcome: &Outcome,
    id: TokenId,
    secret: String,
) -> Result<Answer<TokenView>, Problem> {
    match outcome.subject {
        Subject::Token(first) if first != id => {
            let detail = format!(
                "an earlier try of this request created the token {first}, whose secret cannot be shown again"
            );
            let hint = format!("run `swell token revoke {first}`, and create another");
            Err(Problem::new(StatusCode::CONFLICT, "secret_not_kept", detail, hint))
        }
        _ => Ok(shown(app, id, Some(secret))?.created(format!("/v1/tokens/{id}"))),
    }
}

/// Shows a token, without its secret.
#[utoipa::path(
    get, path = "/v1/tokens/{id}", operation_id = "getToken", tag = "tokens",
    params(("id" = String, Path, pattern = "^t[0-9a-fA-F]{12}$")), responses((status = OK, body = TokenView)),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    At(id): At<TokenId>,
) -> Result<Answer<TokenView>, Problem> {
    app.read_here(|view| {
        let token: Token = existing(view, &key(id.0), || Subject::Token(id))?;
        if rights.allows(view, Permission::ManageMembers, &Resource::of_token(&token.grant))? {
            return Ok(());
        }
        Err(Rejection::NotFound(Subject::Token(id)).into())
    })?;
    shown(&app, id, None)
}

/// Changes the expiry of a token, even if it has already expired. The secret stays the same, so its
/// holder need not change anything.
#[utoipa::path(
    post, path = "/v1/tokens/{id}/renew", operation_id = "renewToken", tag = "tokens",
    params(("id" = String, Path, pattern = "^t[0-9a-fA-F]{12}$")),
    request_body = Renewal, responses((status = OK, body = TokenView)),
)]
pub async fn renew(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(token): At<TokenId>,
    Body(Renewal { lifetime_ms, why }): Body<Renewal>,
) -> Result<Answer<TokenView>, Problem> {
    let outcome = app
        .propose(
            caller,
            guards,
            TokenAction::Renew { token, lifetime: lifetime_ms.map(Millis), why },
        )
        .await?;
    Ok(shown(&app, token, None)?.after(&outcome))
}

/// Permanently revokes a token, and closes its sessions and streams.
#[utoipa::path(
    post, path = "/v1/tokens/{id}/revoke", operation_id = "revokeToken", tag = "tokens",
    params(("id" = String, Path, pattern = "^t[0-9a-fA-F]{12}$")),
    request_body = Why, responses((status = OK, body = TokenView)),
)]
pub async fn revoke(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(token): At<TokenId>,
    Body(Why { why }): Body<Why>,
) -> Result<Answer<TokenView>, Problem> {
    let outcome = app.propose(caller, guards, TokenAction::Revoke { token, why }).await?;
    Ok(shown(&app, token, None)?.after(&outcome))
}

fn shown(app: &App, id: TokenId, secret: Option<String>) -> Result<Answer<TokenView>, Problem> {
    app.read_here(|view| {
        let token: Token = existing(view, &key(id.0), || Subject::Token(id))?;
        let state = token.shown_state(view, app.node.now())?;
        Ok(Answer::read(view, TokenView { token: secret, ..TokenView::new(&token, state) }, None))
    })
}

//! `/v1/identity-provider` and `/v1/people`: the administration of single sign-on.

use std::collections::BTreeSet;

use axum::{Json, extract::State};
use hyper::StatusCode;

use crate::{
    app::App,
    auth::caller::Caller,
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
    sso::connection::CLIENT_SECRET,
};
use swell_api::{
    access::sso::{PersonView, ProviderView, SetProvider},
    page::Listing,
    request::Why,
};
use swell_records::{
    person::{IdentityProvider, Person, PersonAction},
    tables::{Key, key},
};
use swell_rules::authentication::token::holder::current_role;
use swell_values::units::Millis;

/// Reads the provider's settings, or fails if there is no provider.
pub(super) fn provider_settings(app: &App) -> Result<IdentityProvider, Problem> {
    app.read_here(|view| Ok(IdentityProvider::get(view)?))?.ok_or_else(|| {
        let hint = "use a token; an administrator sets a provider with `swell sso set`";
        Problem::new(StatusCode::NOT_FOUND, "no_provider", "single sign-on is not set up", hint)
    })
}

/// Shows the identity provider, and whether this server reaches it.
#[utoipa::path(
    get, path = "/v1/identity-provider", operation_id = "getIdentityProvider", tag = "people",
    responses((status = OK, body = ProviderView)),
)]
pub async fn get_provider(State(app): State<App>) -> Result<Json<ProviderView>, Problem> {
    let settings = provider_settings(&app)?;
    let error = app.sso.provider(&settings).await.err().map(|error| error.to_string());
    Ok(Json(ProviderView::new(settings, error)))
}

/// Sets or changes the identity provider. A new issuer or CA must work before it is accepted. With
/// another issuer or client, everyone has to sign in again.
#[utoipa::path(
    post, path = "/v1/identity-provider", operation_id = "setIdentityProvider", tag = "people",
    request_body = SetProvider, responses((status = OK, body = ProviderView)),
)]
pub async fn set_provider(
    State(app): State<App>,
    caller: Caller,
    mut guards: Guards,
    Body(mut wanted): Body<SetProvider>,
) -> Result<Json<ProviderView>, Problem> {
    guards.fingerprint = guards.fingerprint.map(|digest| app.secrets.blind(digest));
    let before = app.read_latest(|view| Ok(IdentityProvider::get(view)?)).await?;
    let before = before.unwrap_or_else(|| IdentityProvider::new("", ""));

    let secret = wanted.client_secret.take();
    let mut after = edited(before.clone(), wanted);
    if after.issuer.is_empty() || after.client_id.is_empty() {
        return Err(Problem::unprocessable(
            "a provider needs an issuer and a client id",
            "give --issuer and --client-id",
        ));
    }
    // The stored secret must never be sent to another provider.
    if secret.is_some() || !after.is_same_client(&before) {
        after.client_secret =
            app.sso.seal(CLIENT_SECRET, secret.filter(|secret| !secret.is_empty()))?;
    }
    if after.issuer != before.issuer || after.ca != before.ca {
        let hint = "check the issuer; a provider with a private CA needs --provider-ca-file";
        app.sso
            .provider(&after)
            .await
            .map_err(|error| Problem::unprocessable(error.to_string(), hint))?;
    }

    app.propose(caller, guards, PersonAction::SetProvider { provider: Some(Box::new(after)) })
        .await?;
    get_provider(State(app)).await
}

fn edited(before: IdentityProvider, wanted: SetProvider) -> IdentityProvider {
    IdentityProvider {
        issuer: wanted.issuer.unwrap_or(before.issuer),
        client_id: wanted.client_id.unwrap_or(before.client_id),
        client_secret: before.client_secret,
        ca: wanted.ca.or(before.ca).filter(|pem| !pem.is_empty()),
        scopes: wanted.scopes.map_or(before.scopes, BTreeSet::from_iter),
        prompts_consent: wanted.prompt_consent.unwrap_or(before.prompts_consent),
        name_claim: wanted.name_claim.unwrap_or(before.name_claim),
        groups_claim: wanted.groups_claim.unwrap_or(before.groups_claim),
        admin_groups: wanted.admin_groups.map_or(before.admin_groups, BTreeSet::from_iter),
        allowed_groups: wanted.allowed_groups.map_or(before.allowed_groups, BTreeSet::from_iter),
        lifetime: wanted.lifetime_ms.map_or(before.lifetime, Millis),
        renew_every: wanted.renew_every_ms.map_or(before.renew_every, Millis),
    }
}

/// Removes the identity provider. Everyone who has signed in through it loses access.
#[utoipa::path(
    delete, path = "/v1/identity-provider", operation_id = "removeIdentityProvider", tag = "people",
    responses((status = NO_CONTENT)),
)]
pub async fn remove_provider(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
) -> Result<StatusCode, Problem> {
    app.propose(caller, guards, PersonAction::SetProvider { provider: None }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Lists the people who have signed in through the identity provider, by name.
#[utoipa::path(
    get, path = "/v1/people", operation_id = "listPeople", tag = "people",
    params(Listing), responses((status = OK, body = Page<PersonView>)),
)]
pub async fn list(
    State(app): State<App>,
    Params(query): Params<Listing>,
) -> Result<Json<Page<PersonView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let now = app.node.now();
    app.read(move |view| {
        let scan = page::scan(Key::all(), query.cursor.as_deref().map(key));
        let (people, last) = page::collect(view, scan, limit, |_: &Person| true)?;
        let mut items = Vec::new();
        for person in people {
            let role = current_role(view, &person, now)?;
            items.push(PersonView::new(person, role));
        }
        Ok(Json(Page { items, next: last.map(|last| last.name), as_of: view.applied() }))
    })
    .await
}

/// Revokes a person's tokens and grants, and frees the name. The person can sign in again if the
/// identity provider still admits them.
#[utoipa::path(
    post, path = "/v1/people/{person}/remove", operation_id = "removePerson", tag = "people",
    params(("person" = String, Path, pattern = "^[A-Za-z0-9._@+-]{1,64}$")),
    request_body = Why, responses((status = NO_CONTENT)),
)]
pub async fn remove(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<String>,
    Body(Why { why }): Body<Why>,
) -> Result<StatusCode, Problem> {
    app.propose(caller, guards, PersonAction::Remove { name, why }).await?;
    Ok(StatusCode::NO_CONTENT)
}

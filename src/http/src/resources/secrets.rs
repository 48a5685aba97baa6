//! `/v1/secrets`: setting, listing, revealing and removing secrets. A value is sealed before it is
//! proposed.

use axum::{Json, extract::State};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::StatusCode;

use crate::{
    app::{Answer, App},
    auth::caller::Caller,
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::{
    access::secret::{
        RemoveSecret, RevealSecret, RevealedSecretView, RevokeSecretVersion, SecretView, SetSecret,
    },
    page::Listing,
};
use swell_integrations::vault::VaultError;
use swell_records::{
    secret::{NewVersion, Scope, Secret, SecretAction},
    tables::{Key, key},
};
use swell_rules::secret::access;
use swell_values::{
    ids::SecretName,
    secret::{SecretValue, VALUE_BYTES_MAX},
};
use swell_views::secret::secret_view;
use swell_wire::interfaces::SecretError;

/// Lists secrets by name, without their values.
#[utoipa::path(
    get, path = "/v1/secrets", operation_id = "listSecrets", tag = "secrets",
    params(Listing), responses((status = OK, body = Page<SecretView>)),
)]
pub async fn list(
    State(app): State<App>,
    Params(query): Params<Listing>,
) -> Result<Json<Page<SecretView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<SecretName> = page::cursor(&query.cursor)?;
    app.read(move |view| {
        let scan = page::scan(Key::all(), after.map(|name| key(name.as_str())));
        let (secrets, last) =
            page::collect(view, scan, limit, |secret: &Secret| !secret.entries.is_empty())?;
        let items = secrets.into_iter().map(|secret| secret_view(secret, None)).collect();
        Ok(Json(Page {
            items,
            next: last.map(|last| last.name.to_string()),
            as_of: view.applied(),
        }))
    })
    .await
}

/// Shows the versions of a secret and the releases that run with them.
#[utoipa::path(
    get, path = "/v1/secrets/{name}", operation_id = "getSecret", tag = "secrets",
    params(("name" = String, Path)), responses((status = OK, body = SecretView)),
)]
pub async fn get(
    State(app): State<App>,
    At(name): At<SecretName>,
) -> Result<Answer<SecretView>, Problem> {
    shown(&app, name).await
}

async fn shown(app: &App, name: SecretName) -> Result<Answer<SecretView>, Problem> {
    app.read(move |view| {
        let secret = access::existing(view, &name)?;
        let usages = access::usages(view, &secret)?;
        let revision = secret.revision;
        Ok(Answer::read(view, secret_view(secret, Some(usages)), Some(revision)))
    })
    .await
}

/// Creates or changes a secret. Running releases keep the versions that they have.
#[utoipa::path(
    post, path = "/v1/secrets", operation_id = "setSecret", tag = "secrets",
    request_body = SetSecret, responses((status = CREATED, body = SecretView)),
)]
pub async fn set(
    State(app): State<App>,
    caller: Caller,
    mut guards: Guards,
    Body(mut wanted): Body<SetSecret>,
) -> Result<Answer<SecretView>, Problem> {
    guards.fingerprint = guards.fingerprint.map(|digest| app.secrets.blind(digest));
    let scope = wanted.scope.take().map(Scope::from).map(Box::new);
    let version = new_version(&app, &wanted).await?;
    let SetSecret { name, environment, why, .. } = wanted;
    let outcome = app
        .propose(
            caller,
            guards,
            SecretAction::Set { name: name.clone(), environment, version, scope, why },
        )
        .await?;
    let location = format!("/v1/secrets/{name}");
    Ok(shown(&app, name).await?.after(&outcome).created(location))
}

async fn new_version(app: &App, wanted: &SetSecret) -> Result<Option<NewVersion>, Problem> {
    let bytes = match (&wanted.value, &wanted.value_base64, &wanted.vault) {
        (None, None, None) => return Ok(None),
        (Some(text), None, None) => text.clone().into_bytes(),
        (None, Some(encoded), None) => STANDARD.decode(encoded).map_err(|_| {
            Problem::unprocessable("`value_base64` is not base64", "send text as `value`")
        })?,
        (None, None, Some(place)) => {
            return app.secrets.refer(place).await.map(Some).map_err(|error| match error {
                VaultError::Away(_) => {
                    SecretError::Unavailable { name: wanted.name.clone(), why: error.to_string() }
                        .into()
                }
                _ => Problem::unprocessable(
                    error.to_string(),
                    "correct that, or give the value itself",
                ),
            });
        }
        _ => {
            return Err(Problem::unprocessable(
                "more than one value is given",
                "send one of `value`, `value_base64` and `vault`",
            ));
        }
    };

    if bytes.len() > VALUE_BYTES_MAX {
        let hint = "encrypt a larger file, and keep only its key as a secret";
        return Err(Problem::unprocessable(
            format!("the value exceeds {VALUE_BYTES_MAX} bytes"),
            hint,
        ));
    }
    app.secrets.seal(&wanted.name, &SecretValue(bytes)).map(Some).map_err(Problem::internal)
}

/// Reveals a value, after recording who asked.
#[utoipa::path(
    post, path = "/v1/secrets/{name}/reveal", operation_id = "revealSecret", tag = "secrets",
    params(("name" = String, Path)), request_body = RevealSecret, responses((status = OK, body = RevealedSecretView)),
)]
pub async fn reveal(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<SecretName>,
    Body(RevealSecret { environment, version, why }): Body<RevealSecret>,
) -> Result<Json<RevealedSecretView>, Problem> {
    let granted = app
        .read_latest(move |view| {
            Ok(access::for_administrator(view, &name, environment.as_ref(), version)?)
        })
        .await?;
    let value = app.secrets.value(&granted).await?;
    let version = granted.version.number;

    // Drop the idempotency key. With it, a repeated request would reveal the value without an
    // event.
    let guards = Guards { idempotency_key: None, fingerprint: None, ..guards };
    app.propose(
        caller,
        guards,
        SecretAction::RecordRead { name: granted.name, version, user: None, why },
    )
    .await?;
    Ok(Json(RevealedSecretView { version, value_base64: STANDARD.encode(value.0) }))
}

/// Destroys an earlier version of a secret. Releases that pin it get the current version in later
/// rollouts, rollbacks and restarts.
#[utoipa::path(
    post, path = "/v1/secrets/{name}/revoke", operation_id = "revokeSecretVersion", tag = "secrets",
    params(("name" = String, Path)), request_body = RevokeSecretVersion, responses((status = OK, body = SecretView)),
)]
pub async fn revoke(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<SecretName>,
    Body(RevokeSecretVersion { version, why }): Body<RevokeSecretVersion>,
) -> Result<Answer<SecretView>, Problem> {
    let outcome = app
        .propose(caller, guards, SecretAction::Revoke { name: name.clone(), version, why })
        .await?;
    Ok(shown(&app, name).await?.after(&outcome))
}

/// Destroys all versions of a secret.
#[utoipa::path(
    delete, path = "/v1/secrets/{name}", operation_id = "removeSecret", tag = "secrets",
    params(("name" = String, Path), RemoveSecret), responses((status = NO_CONTENT)),
)]
pub async fn remove(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<SecretName>,
    Params(RemoveSecret { environment, force }): Params<RemoveSecret>,
) -> Result<StatusCode, Problem> {
    app.propose(
        caller,
        guards,
        SecretAction::Remove { name, environment, force: force.unwrap_or_default() },
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

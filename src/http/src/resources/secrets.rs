//! `/v1/secrets`: setting, listing, revealing and removing secrets. A value is sealed before it is
//! proposed.

use axum::{Json, extract::State};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::StatusCode;

use super::password_search;
use crate::{
    app::{Answer, App},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::access::secret::{
    RemoveSecret, RevealSecret, RevealedSecretView, RevokeSecretVersion, SecretFilter, SecretOwner,
    SecretView, SetSecret,
};
use swell_integrations::vault::VaultError;
use swell_records::{
    rejection::Rejection,
    secret::{NewVersion, Scope, Secret, SecretAction},
    tables::Key,
};
use swell_rules::{
    authorization::{
        access::{Permission, Resource, Rights, Visible},
        permissions,
    },
    workload::secret::access,
};
use swell_values::{
    ids::SecretName,
    secret::{SecretId, SecretValue, VALUE_BYTES_MAX},
    subject::Subject,
};
use swell_views::secret::{secret_view, visible_part};
use swell_wire::interfaces::SecretError;

/// Lists the secrets of pipelines and then the shared ones, without their values.
#[utoipa::path(
    get, path = "/v1/secrets", operation_id = "listSecrets", tag = "secrets",
    params(SecretFilter), responses((status = OK, body = Page<SecretView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<SecretFilter>,
) -> Result<Json<Page<SecretView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<SecretId> = page::cursor(&query.cursor)?;
    app.read(move |view| {
        let visible = rights.visible(view)?;
        let scan = page::scan(Key::all(), after.as_ref().map(Secret::key_of));
        let (secrets, last) = page::collect_visible(view, scan, limit, |secret: &Secret| {
            Ok(visible_part(secret, &visible).is_some_and(|part| is_wanted(&part, &query)))
        })?;
        let parts = secrets.iter().filter_map(|secret| visible_part(secret, &visible));
        let items = parts.map(|part| secret_view(part, None)).collect();
        Ok(Json(Page { items, next: last.map(|last| last.id.to_string()), as_of: view.applied() }))
    })
    .await
}

fn is_wanted(secret: &Secret, filter: &SecretFilter) -> bool {
    let is_of_pipeline = filter.pipeline.as_ref().is_none_or(|pipeline| {
        secret.id.pipeline.as_ref() == Some(pipeline)
            || secret.entries.iter().any(|entry| entry.scope.pipelines.contains(pipeline))
    });
    is_of_pipeline && filter.name.as_ref().is_none_or(|name| *name == secret.id.name)
}

/// Shows the versions of a secret and the releases that run with them.
#[utoipa::path(
    get, path = "/v1/secrets/{name}", operation_id = "getSecret", tag = "secrets",
    params(("name" = String, Path), SecretOwner), responses((status = OK, body = SecretView)),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    At(name): At<SecretName>,
    Params(SecretOwner { pipeline }): Params<SecretOwner>,
) -> Result<Answer<SecretView>, Problem> {
    let visible = app.read(move |view| Ok(rights.visible(view)?)).await?;
    shown(&app, SecretId { name, pipeline }, visible).await
}

async fn shown(app: &App, id: SecretId, visible: Visible) -> Result<Answer<SecretView>, Problem> {
    app.read(move |view| {
        let secret = visible_part(&access::existing(view, &id)?, &visible);
        let secret = secret.ok_or(Rejection::NotFound(Subject::Secret(id)))?;
        let usages = access::usages(view, &secret)?;
        let revision = secret.revision;
        Ok(Answer::read(view, secret_view(secret, Some(usages)), Some(revision)))
    })
    .await
}

/// Creates or changes a secret. Running releases keep the versions that they have. Only
/// administrators set shared secrets, or refer to Vault.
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
    if wanted.vault.is_some() {
        // Vault's errors would reveal its contents, so this cannot wait for the command's check.
        app.read_here(|view| {
            Ok(Rights::load(view, &caller.0)?.check(
                view,
                Permission::Administer,
                &Resource::Site,
            )?)
        })?;
    }
    let version = new_version(&app, &wanted).await?;

    let SetSecret { name, pipeline, environment, why, .. } = wanted;
    let query = pipeline.as_ref().map(|pipeline| format!("?pipeline={pipeline}"));
    let location = format!("/v1/secrets/{name}{}", query.unwrap_or_default());
    let id = SecretId { name, pipeline };
    let outcome = app
        .propose(
            caller,
            guards,
            SecretAction::Set { id: id.clone(), environment, version, scope, why },
        )
        .await?;

    password_search::run_for_users(&app, &id).await;
    Ok(shown(&app, id, Visible::ALL).await?.after(&outcome).created(location))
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
    Body(RevealSecret { pipeline, environment, version, why }): Body<RevealSecret>,
) -> Result<Json<RevealedSecretView>, Problem> {
    let id = SecretId { name, pipeline };
    let by = caller.0.clone();
    let granted = app
        .read_latest(move |view| {
            // Check first, so that no error describes a secret that the caller may not reveal.
            let any_read =
                SecretAction::RecordRead { id: id.clone(), version: 0, user: None, why: None };
            permissions::check(view, &by, &any_read.into())?;
            Ok(access::for_owner(view, &id, environment.as_ref(), version)?)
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
        SecretAction::RecordRead { id: granted.id, version, user: None, why },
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
    Body(RevokeSecretVersion { pipeline, version, why }): Body<RevokeSecretVersion>,
) -> Result<Answer<SecretView>, Problem> {
    let id = SecretId { name, pipeline };
    let outcome =
        app.propose(caller, guards, SecretAction::Revoke { id: id.clone(), version, why }).await?;
    Ok(shown(&app, id, Visible::ALL).await?.after(&outcome))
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
    Params(RemoveSecret { pipeline, environment, force }): Params<RemoveSecret>,
) -> Result<StatusCode, Problem> {
    app.propose(
        caller,
        guards,
        SecretAction::Remove {
            id: SecretId { name, pipeline },
            environment,
            force: force.unwrap_or_default(),
        },
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

//! `/v1/forges`: the forges whose pushes pipelines follow, and which get commit statuses.

use axum::{Json, extract::State};
use hyper::StatusCode;

use crate::{
    app::{Answer, App},
    auth::caller::Caller,
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::{page::Listing, pipeline::forge::ForgeView};
use swell_records::{
    secret::Purpose,
    tables::{Key, key},
    trigger::{Forge, TriggerAction},
};
use swell_rules::apply;
use swell_values::ids::ForgeName;
use swell_wire::interfaces::SecretSource as _;

/// Lists forges by name.
#[utoipa::path(
    get, path = "/v1/forges", operation_id = "listForges", tag = "triggers",
    params(Listing), responses((status = OK, body = Page<ForgeView>)),
)]
pub async fn list(
    State(app): State<App>,
    Params(query): Params<Listing>,
) -> Result<Json<Page<ForgeView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<ForgeName> = page::cursor(&query.cursor)?;
    app.read_here(|view| {
        let scan = page::scan(Key::all(), after.map(|name| key(name.as_str())));
        let (forges, last) = page::collect::<_, Forge>(view, scan, limit, |_| true)?;
        let items = forges.into_iter().map(ForgeView::from).collect();
        Ok(Json(Page {
            items,
            next: last.map(|last| last.name.to_string()),
            as_of: view.applied(),
        }))
    })
}

/// Registers a forge, or replaces all of its settings. From then on, pipelines whose repositories
/// are on this forge build their branches when they are pushed.
#[utoipa::path(
    post, path = "/v1/forges", operation_id = "setForge", tag = "triggers",
    request_body = ForgeView, responses((status = OK, body = ForgeView)),
)]
pub async fn set(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<ForgeView>,
) -> Result<Answer<ForgeView>, Problem> {
    let ForgeView { name, provider, url, owner, ssh_host, api_url, hook_secret, token_secret } =
        wanted;
    let forge = Forge { name, provider, url, owner, ssh_host, api_url, hook_secret, token_secret };
    let action = TriggerAction::SetForge(forge.clone().into());

    // Do a dry run first: the Raft log also stores rejected commands, and an invalid URL may
    // contain a password.
    let tried = action.clone();
    let principal = caller.0.clone();
    app.read_latest(move |view| Ok(apply::dry_run(view, tried.into(), principal, None)?)).await?;
    for secret in forge.hook_secret.iter().chain(&forge.token_secret) {
        app.secrets.open(secret, Purpose::Administration).await?;
    }
    let outcome = app.propose(caller, guards, action).await?;
    Ok(Answer::read(&app.node.view(), ForgeView::from(forge), None).after(&outcome))
}

/// Removes a forge. Its pipelines stop following their repositories, unless they have their own
/// trigger.
#[utoipa::path(
    delete, path = "/v1/forges/{name}", operation_id = "removeForge", tag = "triggers",
    params(("name" = String, Path)), responses((status = NO_CONTENT)),
)]
pub async fn remove(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<ForgeName>,
) -> Result<StatusCode, Problem> {
    app.propose(caller, guards, TriggerAction::RemoveForge { name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

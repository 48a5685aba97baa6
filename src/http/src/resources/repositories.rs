//! `/v1/repositories`: hosted git repositories.

use axum::{Json, extract::State};

use crate::{
    app::{Answer, App, existing},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::{
    page::Listing,
    pipeline::{BranchPattern, CreateRepository, RepositoryView},
};
use swell_records::{
    repository::{Ref, Repository, RepositoryAction},
    tables::{Key, ReadTables, Scan, key},
};
use swell_values::{ids::RepositoryName, subject::Subject};
use swell_views::team::repository_view;

/// Maximum number of refs that are shown with a repository.
const REFS_SHOWN_MAX: usize = 1000;

/// Lists hosted repositories by name, without refs.
#[utoipa::path(
    get, path = "/v1/repositories", operation_id = "listRepositories", tag = "repositories",
    params(Listing),
    responses((status = OK, body = Page<RepositoryView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<Listing>,
) -> Result<Json<Page<RepositoryView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<RepositoryName> = page::cursor(&query.cursor)?;
    app.read(move |view| {
        let scan = page::scan(Key::all(), after.map(|name| key(name.as_str())));
        let visible = rights.visible(view)?;
        let (repositories, last) = page::collect_visible(view, scan, limit, |one: &Repository| {
            Ok(visible.repository(&one.name))
        })?;
        let items = repositories
            .into_iter()
            .map(|repository| repository_view(view, repository, Vec::new()))
            .collect::<Result<_, _>>()?;
        Ok(Json(Page {
            items,
            next: last.map(|last| last.name.to_string()),
            as_of: view.applied(),
        }))
    })
    .await
}

/// Shows a hosted repository with its refs.
#[utoipa::path(
    get, path = "/v1/repositories/{name}", operation_id = "getRepository", tag = "repositories",
    params(("name" = String, Path)),
    responses((status = OK, body = RepositoryView)),
)]
pub async fn get(
    State(app): State<App>,
    At(name): At<RepositoryName>,
) -> Result<Answer<RepositoryView>, Problem> {
    shown(&app, name).await
}

async fn shown(app: &App, name: RepositoryName) -> Result<Answer<RepositoryView>, Problem> {
    app.read(move |view| {
        let repository: Repository =
            existing(view, &key(name.as_str()), || Subject::Repository(name.clone()))?;
        let refs: Vec<Ref> = view.scan(&Scan::prefix(key(name.as_str())), REFS_SHOWN_MAX)?;
        Ok(Answer::read(view, repository_view(view, repository, refs)?, None))
    })
    .await
}

/// Protects branches from force pushes and deletion.
#[utoipa::path(
    post, path = "/v1/repositories/{name}/protect", operation_id = "protectBranch", tag = "repositories",
    params(("name" = String, Path)),
    request_body = BranchPattern,
    responses((status = OK, body = RepositoryView)),
)]
pub async fn protect(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<RepositoryName>,
    Body(wanted): Body<BranchPattern>,
) -> Result<Answer<RepositoryView>, Problem> {
    let action = RepositoryAction::Protect { repository: name.clone(), branch: wanted.branch };
    let outcome = app.propose(caller, guards, action).await?;
    Ok(shown(&app, name).await?.after(&outcome))
}

/// Removes the protection of branches, which allows force pushes and deletion again.
#[utoipa::path(
    post, path = "/v1/repositories/{name}/unprotect", operation_id = "unprotectBranch", tag = "repositories",
    params(("name" = String, Path)),
    request_body = BranchPattern,
    responses((status = OK, body = RepositoryView)),
)]
pub async fn unprotect(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<RepositoryName>,
    Body(wanted): Body<BranchPattern>,
) -> Result<Answer<RepositoryView>, Problem> {
    let action = RepositoryAction::Unprotect { repository: name.clone(), branch: wanted.branch };
    let outcome = app.propose(caller, guards, action).await?;
    Ok(shown(&app, name).await?.after(&outcome))
}

/// Hosts a new repository.
#[utoipa::path(
    post, path = "/v1/repositories", operation_id = "createRepository", tag = "repositories",
    request_body = CreateRepository,
    responses((status = CREATED, body = RepositoryView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<CreateRepository>,
) -> Result<Answer<RepositoryView>, Problem> {
    let CreateRepository { name, default_branch, team } = wanted;
    let team = Some(super::teams::chosen(&app, &caller, team, None).await?);
    let outcome = app
        .propose(
            caller,
            guards,
            RepositoryAction::Create { name: name.clone(), default_branch, team },
        )
        .await?;
    let location = format!("/v1/repositories/{name}");
    Ok(shown(&app, name).await?.after(&outcome).created(location))
}

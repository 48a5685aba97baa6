//! `/v1/teams`: teams, what they may use, and their service accounts.

use std::collections::BTreeMap;

use axum::{Json, extract::State};
use hyper::StatusCode;

use super::grants::grantee_of;
use crate::{
    app::{Answer, App},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::{
    access::team::{CreateServiceAccount, CreateTeam, EditTeam, TeamView, TransferToTeam},
    page::Listing,
};
use swell_records::{
    pipeline::Source,
    tables::{ReadTables as _, Scan},
    team::{Owned, ServiceAccountId, Team, TeamAction},
};
use swell_rules::authorization::{
    access::{Permission, Resource},
    ownership,
};
use swell_values::ids::{ServiceAccountName, TeamName};
use swell_views::team::team_view;

/// Lists the teams in which the caller has a role, by name.
#[utoipa::path(
    get, path = "/v1/teams", operation_id = "listTeams", tag = "teams",
    params(Listing), responses((status = OK, body = Page<TeamView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<Listing>,
) -> Result<Json<Page<TeamView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<TeamName> = page::cursor(&query.cursor)?;
    app.read(move |view| {
        // The default team has no record until it is edited.
        let mut teams = BTreeMap::from([(TeamName::default(), Team::new(TeamName::default()))]);
        view.for_each(Scan::all(), |team: Team| {
            teams.insert(team.name.clone(), team);
        })?;

        let mut items = Vec::new();
        for (name, team) in teams {
            let is_later = after.as_ref().is_none_or(|after| name > *after);
            if is_later && rights.allows(view, Permission::Read, &Resource::Team(name))? {
                items.push(TeamView::from(team));
            }
        }
        let next = (items.len() > limit).then(|| items[limit - 1].name.clone());
        items.truncate(limit);
        Ok(Json(Page { items, next, as_of: view.applied() }))
    })
    .await
}

/// Shows a team with its grants, its service accounts and what it owns.
#[utoipa::path(
    get, path = "/v1/teams/{name}", operation_id = "getTeam", tag = "teams",
    params(("name" = String, Path)), responses((status = OK, body = TeamView)),
)]
pub async fn get(
    State(app): State<App>,
    At(name): At<TeamName>,
) -> Result<Answer<TeamView>, Problem> {
    shown(&app, name).await
}

async fn shown(app: &App, name: TeamName) -> Result<Answer<TeamView>, Problem> {
    app.read(move |view| {
        let team = ownership::team(view, &name)?;
        Ok(Answer::read(view, team_view(view, team)?, None))
    })
    .await
}

/// Creates a team.
#[utoipa::path(
    post, path = "/v1/teams", operation_id = "createTeam", tag = "teams",
    request_body = CreateTeam, responses((status = CREATED, body = TeamView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(CreateTeam { name, owners, allow }): Body<CreateTeam>,
) -> Result<Answer<TeamView>, Problem> {
    let owners = owners.iter().map(|owner| grantee_of(owner)).collect::<Result<_, _>>()?;
    let action = TeamAction::Create { name: name.clone(), owners, allow: Box::new(allow.into()) };
    let outcome = app.propose(caller, guards, action).await?;
    let location = format!("/v1/teams/{name}");
    Ok(shown(&app, name).await?.after(&outcome).created(location))
}

/// Changes the environments, domains and sources that a team may use. What runs keeps running.
#[utoipa::path(
    post, path = "/v1/teams/{name}/edit", operation_id = "editTeam", tag = "teams",
    params(("name" = String, Path)), request_body = EditTeam,
    responses((status = OK, body = TeamView)),
)]
pub async fn edit(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<TeamName>,
    Body(wanted): Body<EditTeam>,
) -> Result<Answer<TeamView>, Problem> {
    let action = TeamAction::Edit {
        name: name.clone(),
        allow: Box::new(wanted.allow.into()),
        deny: Box::new(wanted.deny.into()),
    };
    let outcome = app.propose(caller, guards, action).await?;
    Ok(shown(&app, name).await?.after(&outcome))
}

/// Removes a team that owns nothing, with its grants and service accounts.
#[utoipa::path(
    delete, path = "/v1/teams/{name}", operation_id = "removeTeam", tag = "teams",
    params(("name" = String, Path)), responses((status = NO_CONTENT)),
)]
pub async fn remove(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<TeamName>,
) -> Result<StatusCode, Problem> {
    app.propose(caller, guards, TeamAction::Remove { name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Gives a pipeline or a repository to a team. The grants on the pipelines that move are removed.
#[utoipa::path(
    post, path = "/v1/teams/{name}/transfer", operation_id = "transferToTeam", tag = "teams",
    params(("name" = String, Path)), request_body = TransferToTeam,
    responses((status = OK, body = TeamView)),
)]
pub async fn transfer(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<TeamName>,
    Body(wanted): Body<TransferToTeam>,
) -> Result<Answer<TeamView>, Problem> {
    let owned = match (wanted.pipeline, wanted.repository) {
        (Some(pipeline), None) => Owned::Pipeline(pipeline),
        (None, Some(repository)) => Owned::Repository(repository),
        _ => {
            let hint = "name either a pipeline or a repository";
            return Err(Problem::unprocessable("it is unclear what to transfer", hint));
        }
    };
    let action = TeamAction::Transfer { owned, to: name.clone() };
    let outcome = app.propose(caller, guards, action).await?;
    Ok(shown(&app, name).await?.after(&outcome))
}

/// Creates a service account. Its tokens have the role `service` and the name `TEAM/NAME`.
#[utoipa::path(
    post, path = "/v1/teams/{name}/service-accounts", operation_id = "createServiceAccount",
    tag = "teams", params(("name" = String, Path)), request_body = CreateServiceAccount,
    responses((status = OK, body = TeamView)),
)]
pub async fn create_account(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(team): At<TeamName>,
    Body(CreateServiceAccount { name, role }): Body<CreateServiceAccount>,
) -> Result<Answer<TeamView>, Problem> {
    let id = ServiceAccountId { team: team.clone(), name };
    let outcome =
        app.propose(caller, guards, TeamAction::CreateServiceAccount { id, role }).await?;
    Ok(shown(&app, team).await?.after(&outcome))
}

/// Removes a service account with its grants, and revokes its tokens.
#[utoipa::path(
    delete, path = "/v1/teams/{name}/service-accounts/{account}",
    operation_id = "removeServiceAccount", tag = "teams",
    params(("name" = String, Path), ("account" = String, Path)), responses((status = NO_CONTENT)),
)]
pub async fn remove_account(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At((team, name)): At<(TeamName, ServiceAccountName)>,
) -> Result<StatusCode, Problem> {
    let id = ServiceAccountId { team, name };
    app.propose(caller, guards, TeamAction::RemoveServiceAccount { id }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The team of a new repository or pipeline: the named one, or else the implied one.
pub(super) async fn chosen(
    app: &App,
    caller: &Caller,
    named: Option<TeamName>,
    source: Option<Source>,
) -> Result<TeamName, Problem> {
    if let Some(named) = named {
        return Ok(named);
    }
    let creator = caller.0.clone();
    app.read_latest(move |view| Ok(ownership::implied_team(view, &creator, source.as_ref())?)).await
}

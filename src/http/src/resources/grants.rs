//! `/v1/grants`: the roles of people, groups and service accounts.

use std::str::FromStr;

use axum::{Json, extract::State};
use hyper::StatusCode;

use crate::{
    app::{Answer, App},
    auth::{caller::Caller, rights::CallerRights},
    input::{Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::access::team::{AddGrant, GrantFilter, GrantScope, GrantView, RevokeGrant};
use swell_records::{
    tables::{Key, key},
    team::{Grant, Grantee, Scope, TeamAction},
};
use swell_rules::authorization::access::{Permission, Resource};
use swell_views::team::{grant_view, grant_views};

/// Lists the grants on everything that the caller can see, by grantee.
#[utoipa::path(
    get, path = "/v1/grants", operation_id = "listGrants", tag = "teams",
    params(GrantFilter), responses((status = OK, body = Page<GrantView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<GrantFilter>,
) -> Result<Json<Page<GrantView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after: Option<Cursor> = page::cursor(&query.cursor)?;
    app.read(move |view| {
        let prefix = query.grantee.as_deref().map_or_else(Key::all, key);
        let scan = page::scan(prefix, after.map(|cursor| cursor.0));
        let (grants, last) = page::collect_visible(view, scan, limit, |grant: &Grant| {
            rights.allows(view, Permission::Read, &Resource::from(&grant.scope))
        })?;

        let items = grant_views(view, grants)?;
        let next =
            last.map(|last| format!("{},{},{}", last.role, last.scope.subject(), last.grantee));
        Ok(Json(Page { items, next, as_of: view.applied() }))
    })
    .await
}

/// A position among the grants, written `ROLE,SCOPE,GRANTEE`.
struct Cursor(Key);

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (role, rest) = text.split_once(',').ok_or(())?;
        let (scope, grantee) = rest.split_once(',').ok_or(())?;
        Ok(Self(key(grantee).then(scope).then(role)))
    }
}

/// Grants a role. If the grantee has that role there already, replaces its environments.
#[utoipa::path(
    post, path = "/v1/grants", operation_id = "addGrant", tag = "teams",
    request_body = AddGrant, responses((status = OK, body = GrantView)),
)]
pub async fn add(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<AddGrant>,
) -> Result<Answer<GrantView>, Problem> {
    let AddGrant { grantee, role, scope, environments } = wanted;
    let grant = Grant {
        grantee: grantee_of(&grantee)?,
        scope: scope_of(scope)?,
        role,
        environments: (!environments.is_empty()).then(|| environments.into_iter().collect()),
    };
    let outcome = app.propose(caller, guards, TeamAction::Grant(Box::new(grant.clone()))).await?;
    let view = app.node.view();
    Ok(Answer::read(&view, grant_view(&view, grant)?, None).after(&outcome))
}

/// Takes roles away from a person, a group or a service account, with immediate effect.
#[utoipa::path(
    post, path = "/v1/grants/revoke", operation_id = "revokeGrant", tag = "teams",
    request_body = RevokeGrant, responses((status = NO_CONTENT)),
)]
pub async fn revoke(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<RevokeGrant>,
) -> Result<StatusCode, Problem> {
    let grantee = grantee_of(&wanted.grantee)?;
    let scope = scope_of(wanted.scope)?;
    app.propose(caller, guards, TeamAction::Revoke { grantee, scope, role: wanted.role }).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) fn grantee_of(text: &str) -> Result<Grantee, Problem> {
    Grantee::from_str(text)
        .map_err(|error| Problem::unprocessable(error.to_string(), "correct the name"))
}

fn scope_of(GrantScope { team, pipeline, all_teams }: GrantScope) -> Result<Scope, Problem> {
    match (team, pipeline, all_teams) {
        (Some(team), None, false) => Ok(Scope::Team(team)),
        (None, Some(pipeline), false) => Ok(Scope::Pipeline(pipeline)),
        (None, None, true) => Ok(Scope::AllTeams),
        _ => Err(Problem::unprocessable(
            "it is unclear what the grant applies to",
            "send exactly one of `team`, `pipeline` and `all_teams`",
        )),
    }
}

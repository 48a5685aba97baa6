//! Applies the commands on grants and service accounts.

use swell_records::{
    event::{DataKey, EventKind},
    rejection::RuleError,
    tables::{SCAN_RECORDS_MAX, Scan, Tables, key},
    team::{Grant, Grantee, Scope, ServiceAccount, ServiceAccountId, TeamRejection, TeamRole},
    token::{Token, TokenByName},
};
use swell_values::subject::Subject;

use crate::{
    authorization::{
        access::Rights,
        ownership::{self, add_grant, remove_grant},
    },
    context::{Context, invalid},
};

/// The most grants on one team or pipeline, and of one grantee. Larger teams use groups.
const GRANTS_MAX: usize = 1000;
const SERVICE_ACCOUNTS_MAX: usize = 100;

pub(super) fn check_count(what: &str, count: usize, max: usize) -> Result<(), RuleError> {
    if count > max {
        return Err(TeamRejection::TooMany { what: what.to_owned(), max }.into());
    }
    Ok(())
}

pub(super) fn grant<T: Tables>(
    context: &mut Context<'_, T>,
    grant: &Grant,
) -> Result<Subject, RuleError> {
    match &grant.scope {
        Scope::AllTeams => {}
        Scope::Team(name) => drop(ownership::team(context.tables, name)?),
        Scope::Pipeline(name) => drop(context.pipeline(name)?),
    }
    if let Grantee::ServiceAccount(id) = &grant.grantee {
        check_account(context, id)?;
    }
    for name in grant.environments.iter().flatten() {
        context.environment(name)?;
    }
    if grant.role == TeamRole::Viewer && grant.environments.is_some() {
        return Err(invalid("environments", "a viewer sees a pipeline in all its environments"));
    }

    let before = Grant::on(context.tables, &grant.scope)?;
    if !before.contains(grant) {
        add_grant(context, grant)?;
        check_count("grants on a team or pipeline", before.len() + 1, GRANTS_MAX)?;
        let held = Grant::held_by(context.tables, &grant.grantee)?;
        check_count("grants of one grantee", held.len(), GRANTS_MAX)?;
        check_owner_left(context, &grant.scope, &before)?;
    }
    Ok(grant.scope.subject())
}

pub(crate) fn revoke<T: Tables>(
    context: &mut Context<'_, T>,
    grantee: &Grantee,
    scope: &Scope,
    role: Option<TeamRole>,
) -> Result<Subject, RuleError> {
    let mut ended = Vec::new();
    for grant in Grant::held_by(context.tables, grantee)? {
        let is_meant = match (scope, &grant.scope, role) {
            // Someone who leaves a team keeps no role on its pipelines.
            (Scope::Team(team), Scope::Pipeline(pipeline), None) => {
                ownership::team_of(context.tables, pipeline)?.name == *team
            }
            _ => grant.scope == *scope && role.is_none_or(|role| role == grant.role),
        };
        if is_meant {
            ended.push(grant);
        }
    }
    if ended.is_empty() {
        let grantee = grantee.clone();
        return Err(TeamRejection::NoGrant { grantee, scope: scope.subject() }.into());
    }

    for grant in &ended {
        remove_grant(context, grant)?;
    }
    check_owner_left(context, scope, &ended)?;
    Ok(scope.subject())
}

/// Keeps a team from locking itself out. An administrator may remove its last owner.
fn check_owner_left<T: Tables>(
    context: &Context<'_, T>,
    scope: &Scope,
    before: &[Grant],
) -> Result<(), RuleError> {
    let Scope::Team(team) = scope else { return Ok(()) };
    let manages_members = |grant: &Grant| {
        let is_program = matches!(grant.grantee, Grantee::ServiceAccount(_));
        grant.role == TeamRole::Owner && grant.environments.is_none() && !is_program
    };
    let is_locked_out = before.iter().any(manages_members)
        && !Grant::on(context.tables, scope)?.iter().any(manages_members);
    if is_locked_out && !Rights::load(context.tables, &context.principal)?.is_administrator() {
        return Err(TeamRejection::LastOwner(team.clone()).into());
    }
    Ok(())
}

pub(super) fn create_account<T: Tables>(
    context: &mut Context<'_, T>,
    id: &ServiceAccountId,
    role: Option<TeamRole>,
) -> Result<Subject, RuleError> {
    ownership::team(context.tables, &id.team)?;
    let of_team = Scan::prefix(key(id.team.as_str()));
    let others: Vec<ServiceAccount> = context.tables.scan(&of_team, SERVICE_ACCOUNTS_MAX)?;
    if others.iter().any(|other| other.id == *id) {
        return Err(TeamRejection::ServiceAccountExists(id.clone()).into());
    }
    check_count("service accounts in a team", others.len() + 1, SERVICE_ACCOUNTS_MAX)?;

    let created_by = context.principal.clone();
    context.tables.put(&ServiceAccount { id: id.clone(), created_by, created_at: context.at })?;
    let scope = Scope::Team(id.team.clone());
    context.event(scope.subject(), EventKind::ServiceAccountCreated).data(DataKey::Holder, id);

    let Some(role) = role else { return Ok(scope.subject()) };
    let grantee = Grantee::ServiceAccount(id.clone());
    grant(context, &Grant { grantee, scope, role, environments: None })
}

pub(super) fn remove_account<T: Tables>(
    context: &mut Context<'_, T>,
    id: &ServiceAccountId,
) -> Result<Subject, RuleError> {
    check_account(context, id)?;
    for grant in Grant::held_by(context.tables, &Grantee::ServiceAccount(id.clone()))? {
        remove_grant(context, &grant)?;
    }
    let own = Scan::prefix(key(id.to_string().as_str()));
    for listed in context.tables.scan::<TokenByName>(&own, SCAN_RECORDS_MAX)? {
        if let Some(token) = context.tables.get::<Token>(&key(listed.token.0))? {
            crate::authentication::token::apply::revoke(context, token, None)?;
        }
    }

    context.tables.delete::<ServiceAccount>(&id.key())?;
    let subject = Subject::Team(id.team.clone());
    context.event(subject.clone(), EventKind::ServiceAccountRemoved).data(DataKey::Holder, id);
    Ok(subject)
}

fn check_account<T: Tables>(
    context: &Context<'_, T>,
    id: &ServiceAccountId,
) -> Result<(), RuleError> {
    match context.tables.get::<ServiceAccount>(&id.key())? {
        Some(_) => Ok(()),
        None => Err(TeamRejection::NoServiceAccount(id.clone()).into()),
    }
}

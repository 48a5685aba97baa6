//! Builds the view of a team, and adds the team to the views of what it owns.

use swell_api::{
    access::team::{GrantView, TeamView},
    pipeline::{PipelineView, RepositoryView},
};
use swell_records::{
    person::Person,
    pipeline::Pipeline,
    repository::{Ref, Repository},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, TablesError, key},
    team::{Grant, Grantee, Owned, Scope, ServiceAccount, Team},
    token::TokenByName,
};
use swell_rules::authorization::team::apply::owned_by;

/// A team with its members and with what it owns.
pub fn team_view<T: ReadTables>(tables: &T, team: Team) -> Result<TeamView, TablesError> {
    let accounts: Vec<ServiceAccount> = tables.scan(&Scan::prefix(team.key()), SCAN_RECORDS_MAX)?;
    let mut grants = Grant::on(tables, &Scope::Team(team.name.clone()))?;
    let all_owned = owned_by(tables, &team.name)?;

    let mut view = TeamView::from(team);
    for owned in all_owned {
        match owned {
            Owned::Repository(name) => view.repositories.push(name.to_string()),
            Owned::Pipeline(name) => {
                view.pipelines.push(name.to_string());
                grants.extend(Grant::on(tables, &Scope::Pipeline(name))?);
            }
        }
    }
    view.grants = grant_views(tables, grants)?;
    view.service_accounts = accounts.into_iter().map(Into::into).collect();
    Ok(view)
}

/// A grant, marked if its grantee may be misspelled.
pub fn grant_view<T: ReadTables>(tables: &T, grant: Grant) -> Result<GrantView, TablesError> {
    let Grantee::Person(name) = &grant.grantee else { return Ok(grant.into()) };
    let tokens: Vec<TokenByName> = tables.scan(&Scan::prefix(key(name.as_str())), 1)?;
    let unknown_person = tokens.is_empty() && Person::get(tables, name)?.is_none();
    Ok(GrantView { unknown_person, ..grant.into() })
}

/// The [`grant_view`] of each grant.
pub fn grant_views<T: ReadTables>(
    tables: &T,
    grants: Vec<Grant>,
) -> Result<Vec<GrantView>, TablesError> {
    grants.into_iter().map(|grant| grant_view(tables, grant)).collect()
}

/// A pipeline with its team.
pub fn pipeline_view<T: ReadTables>(
    tables: &T,
    pipeline: Pipeline,
) -> Result<PipelineView, TablesError> {
    let team = Owned::Pipeline(pipeline.name.clone()).team(tables)?.unwrap_or_default();
    Ok(PipelineView { team: team.to_string(), ..pipeline.into() })
}

/// A repository with its team and `refs`.
pub fn repository_view<T: ReadTables>(
    tables: &T,
    repository: Repository,
    refs: Vec<Ref>,
) -> Result<RepositoryView, TablesError> {
    let team = Owned::Repository(repository.name.clone()).team(tables)?.unwrap_or_default();
    Ok(RepositoryView { team: team.to_string(), ..RepositoryView::new(repository, refs) })
}

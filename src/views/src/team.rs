//! Builds the view of a team, and adds the team to the views of what it owns.

use swell_api::{
    access::team::TeamView,
    pipeline::{PipelineView, RepositoryView},
};
use swell_records::{
    pipeline::Pipeline,
    repository::{Ref, Repository},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, TablesError},
    team::{Grant, Owned, Scope, ServiceAccount, Team},
};
use swell_rules::team::apply::owned_by;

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
    view.grants = grants.into_iter().map(Into::into).collect();
    view.service_accounts = accounts.into_iter().map(Into::into).collect();
    Ok(view)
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

//! The resources to which access is decided, and how the facts about one are read from state.

use swell_records::{
    access::Permission,
    fleet::Environment,
    image::{ImageByName, find_stored},
    pipeline::{Pipeline, Source},
    rollout::deployments_with_accessories,
    tables::{ReadTables, TablesError, key},
    team::{Owned, Scope, ServiceAccountId, Team},
    token,
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName, RepositoryName, TeamName},
    principal::Role,
    subject::Subject,
};

use super::decision::{Facts, Holder, Owner, decide};

/// Something to which access is decided. A build, a release or a secret counts as its pipeline. A
/// rollout, a task, a flag or a domain counts as its deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resource {
    /// What no team owns, such as machines and environments.
    Site,
    Team(TeamName),
    Repository(RepositoryName),
    Pipeline(PipelineName),
    Deployment(DeploymentId),
    /// An image, by name or digest.
    Image(String),
}

impl Resource {
    /// The deployment of `pipeline` in `environment`, whether it exists or not.
    pub fn deployment(environment: &EnvironmentName, pipeline: &PipelineName) -> Self {
        Self::Deployment(DeploymentId {
            environment: environment.clone(),
            pipeline: pipeline.clone(),
        })
    }

    /// What a token belongs to: the team of its service account, or else the site.
    pub fn of_token(grant: &token::Grant) -> Self {
        if grant.role == Role::Service { Self::of_holder(&grant.name) } else { Self::Site }
    }

    /// What the tokens with this holder's name belong to.
    pub fn of_holder(name: &str) -> Self {
        name.parse().map_or(Self::Site, |id: ServiceAccountId| Self::Team(id.team))
    }

    /// The subject that a refusal names.
    pub fn subject(&self) -> Subject {
        match self {
            Self::Site => Subject::Cluster,
            Self::Team(name) => Subject::Team(name.clone()),
            Self::Repository(name) => Subject::Repository(name.clone()),
            Self::Pipeline(name) => Subject::Pipeline(name.clone()),
            Self::Deployment(id) => Subject::Pipeline(id.pipeline.clone()),
            Self::Image(name) => Subject::Image(name.clone()),
        }
    }

    /// Reads the facts that decide about `permission`. Costly facts are read only if they matter.
    pub(super) fn facts<T: ReadTables>(
        &self,
        tables: &T,
        holder: &Holder,
        permission: Permission,
    ) -> Result<Facts, TablesError> {
        let mut facts = Facts::default();
        match self {
            Self::Site => facts.owner = Owner::Site,
            Self::Team(name) => facts.owner = Owner::Team(name.clone()),
            Self::Image(name) => facts.owner = image_owner(tables, holder, name)?,
            Self::Repository(name) => {
                facts.owner = owner(tables, &Owned::Repository(name.clone()))?;
                facts.pipelines = pipelines_of(tables, holder, permission, name)?;
            }
            Self::Pipeline(name) | Self::Deployment(DeploymentId { pipeline: name, .. }) => {
                facts.owner = owner(tables, &Owned::Pipeline(name.clone()))?;
                facts.pipelines = vec![name.owner()];
            }
        }

        if let Self::Deployment(id) = self {
            facts.environment = Some(id.environment.clone());
            if let Some(found) = tables.get::<Environment>(&key(id.environment.as_str()))? {
                facts.is_protected = found.policy.protection.is_set();
                facts.operators.clone_from(&found.policy.protection.operators);
            }
        }
        if permission == Permission::ChangeSource {
            facts.is_protected = is_any_protected(tables, &facts.pipelines)?;
        }
        Ok(facts)
    }
}

impl From<&Scope> for Resource {
    fn from(scope: &Scope) -> Self {
        match scope {
            Scope::AllTeams => Self::Site,
            Scope::Team(name) => Self::Team(name.clone()),
            Scope::Pipeline(name) => Self::Pipeline(name.clone()),
        }
    }
}

fn owner<T: ReadTables>(tables: &T, owned: &Owned) -> Result<Owner, TablesError> {
    Ok(owned.team(tables)?.map_or(Owner::Nobody, Owner::Team))
}

/// The pipelines of `repository`, as far as they matter. Finding all of them reads every pipeline.
fn pipelines_of<T: ReadTables>(
    tables: &T,
    holder: &Holder,
    permission: Permission,
    repository: &RepositoryName,
) -> Result<Vec<PipelineName>, TablesError> {
    let granted = granted_pipelines(tables, holder, repository)?;
    let needs_all = match permission {
        Permission::Read => false,
        Permission::ChangeSource => true,
        _ => !granted.is_empty(),
    };
    if !needs_all {
        return Ok(granted);
    }
    let all = Pipeline::of_repository(tables, repository)?;
    Ok(all.into_iter().map(|pipeline| pipeline.name).collect())
}

/// The pipelines of `repository` on which `holder` has a grant.
fn granted_pipelines<T: ReadTables>(
    tables: &T,
    holder: &Holder,
    repository: &RepositoryName,
) -> Result<Vec<PipelineName>, TablesError> {
    let mut granted = Vec::new();
    for grant in &holder.grants {
        if let Scope::Pipeline(name) = &grant.scope
            && own_repository(tables, name)?.as_ref() == Some(repository)
        {
            granted.push(name.clone());
        }
    }
    Ok(granted)
}

/// The hosted repository of a pipeline, if both belong to one team. Otherwise the pipeline's owners
/// could give themselves a role on another team's repository.
pub(super) fn own_repository<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Option<RepositoryName>, TablesError> {
    let found: Option<Pipeline> = tables.get(&key(pipeline.as_str()))?;
    let Some(Source::Hosted(repository)) = found.map(|found| found.source) else { return Ok(None) };
    let team = Owned::Pipeline(pipeline.clone()).team(tables)?;
    let is_own = Owned::Repository(repository.clone()).team(tables)? == team;
    Ok(is_own.then_some(repository))
}

fn is_any_protected<T: ReadTables>(
    tables: &T,
    pipelines: &[PipelineName],
) -> Result<bool, TablesError> {
    for pipeline in pipelines {
        for deployment in deployments_with_accessories(tables, pipeline)? {
            let found: Option<Environment> = tables.get(&key(deployment.environment.as_str()))?;
            if found.is_some_and(|found| found.policy.protection.is_set()) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The team that has an image's name, or would get it: a new name `TEAM/...` goes to that team.
pub fn team_of_image_name<T: ReadTables>(
    tables: &T,
    name: &str,
) -> Result<Option<TeamName>, TablesError> {
    if let Some(named) = tables.get::<ImageByName>(&key(name))? {
        return Ok(named.team);
    }
    let Some(Ok(team)) = name.split_once('/').map(|(first, _)| first.parse::<TeamName>()) else {
        return Ok(None);
    };
    Ok(Team::find(tables, &team)?.map(|team| team.name))
}

/// Several teams can have imported one digest. Its owner is then one whose images `holder` sees.
fn image_owner<T: ReadTables>(
    tables: &T,
    holder: &Holder,
    name: &str,
) -> Result<Owner, TablesError> {
    if let Some(team) = team_of_image_name(tables, name)? {
        return Ok(Owner::Team(team));
    }
    let Some(teams) = find_stored(tables, name)?.and_then(|stored| stored.teams) else {
        return Ok(Owner::Site);
    };
    let is_seen = |owner: &Owner| {
        let facts = Facts { owner: owner.clone(), ..Facts::default() };
        decide(holder, Permission::Read, &facts).is_ok()
    };
    Ok(teams.into_iter().map(Owner::Team).find(is_seen).unwrap_or_default())
}

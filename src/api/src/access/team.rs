//! The API's views of teams, grants and service accounts, and the requests that change them.

use serde::{Deserialize, Serialize};
use swell_records::team::{Allowance, Grant, Scope, ServiceAccount, Team, TeamRole};
use swell_values::ids::{
    EnvironmentName, PipelineName, RepositoryName, ServiceAccountName, TeamName,
};
use utoipa::{IntoParams, ToSchema};

use crate::open::Open;

/// A team, which owns repositories and pipelines.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct TeamView {
    /// Name of the team.
    pub name: String,
    /// Whether its pipelines may deploy to every environment.
    pub all_environments: bool,
    /// Environments to which its pipelines may deploy, unless all are allowed.
    pub environments: Vec<String>,
    /// Hosts at and below which its owners may add domains.
    pub domains: Vec<String>,
    /// Addresses at and below which its owners may name remote repositories and images.
    pub sources: Vec<String>,
    /// Names of its pipelines; empty in lists.
    pub pipelines: Vec<String>,
    /// Names of its hosted repositories; empty in lists.
    pub repositories: Vec<String>,
    /// Grants on the team and on its pipelines; empty in lists.
    pub grants: Vec<GrantView>,
    /// Its service accounts; empty in lists.
    pub service_accounts: Vec<ServiceAccountView>,
}

impl From<Team> for TeamView {
    fn from(team: Team) -> Self {
        Self {
            name: team.name.to_string(),
            all_environments: team.environments.is_none(),
            environments: team.environments.iter().flatten().map(ToString::to_string).collect(),
            domains: team.domains.into_iter().collect(),
            sources: team.sources.into_iter().collect(),
            ..Self::default()
        }
    }
}

/// A role on a team, on a pipeline, or on all teams if it names neither.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct GrantView {
    /// A person (`ada`), a group (`group:backend`) or a service account (`payments/ci`).
    pub grantee: String,
    /// The role that is granted.
    #[schema(value_type = TeamRole)]
    pub role: Open<TeamRole>,
    /// Team on which the role is granted.
    pub team: Option<String>,
    /// Pipeline on which the role is granted.
    pub pipeline: Option<String>,
    /// If present, the role holds only in these environments. The grantee is otherwise a viewer.
    pub environments: Option<Vec<String>>,
    /// Whether the grantee is a person's name that no account and no token has yet.
    #[serde(default)]
    pub unknown_person: bool,
}

impl From<Grant> for GrantView {
    fn from(Grant { grantee, scope, role, environments }: Grant) -> Self {
        let mut view = Self {
            grantee: grantee.to_string(),
            role: Open::Known(role),
            team: None,
            pipeline: None,
            unknown_person: false,
            environments: environments.map(|all| all.iter().map(ToString::to_string).collect()),
        };
        match scope {
            Scope::AllTeams => {}
            Scope::Team(name) => view.team = Some(name.to_string()),
            Scope::Pipeline(name) => view.pipeline = Some(name.to_string()),
        }
        view
    }
}

/// The identity of a program that works for a team.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ServiceAccountView {
    /// Full name, such as `payments/ci`.
    pub name: String,
    /// Principal that created the account.
    pub created_by: String,
    /// Time at which the account was created.
    pub created_at: u64,
}

impl From<ServiceAccount> for ServiceAccountView {
    fn from(ServiceAccount { id, created_by, created_at }: ServiceAccount) -> Self {
        Self { name: id.to_string(), created_by: created_by.to_string(), created_at: created_at.0 }
    }
}

/// Things that a team is allowed or denied.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TeamAllowance {
    /// Every environment, including later ones.
    #[serde(default)]
    pub all_environments: bool,
    /// Names of environments.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub environments: Vec<EnvironmentName>,
    /// Hosts, each with all names below it.
    #[serde(default)]
    pub domains: Vec<String>,
    /// Beginnings of the addresses of remote repositories and images.
    #[serde(default)]
    pub sources: Vec<String>,
}

impl From<TeamAllowance> for Allowance {
    fn from(given: TeamAllowance) -> Self {
        Self {
            all_environments: given.all_environments,
            environments: given.environments.into_iter().collect(),
            domains: given.domains.into_iter().collect(),
            sources: given.sources.into_iter().collect(),
        }
    }
}

/// A team to create.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateTeam {
    /// Name of the team.
    #[schema(value_type = String)]
    pub name: TeamName,
    /// Its first owners: people (`ada`) or groups (`group:backend`).
    #[serde(default)]
    pub owners: Vec<String>,
    /// What the team may use. Default: nothing.
    #[serde(default)]
    pub allow: TeamAllowance,
}

/// A change of what a team may use.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EditTeam {
    /// Environments, domains and sources that the team may use from now on.
    #[serde(default)]
    pub allow: TeamAllowance,
    /// Those that it may no longer use. An entry that is also in `allow` stays allowed.
    #[serde(default)]
    pub deny: TeamAllowance,
}

/// Either a pipeline or a hosted repository, to give to a team.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferToTeam {
    /// A pipeline. Its hosted repository moves too, unless other pipelines build it.
    #[schema(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// A repository. Its team's pipelines that build it move too.
    #[schema(value_type = Option<String>)]
    pub repository: Option<RepositoryName>,
}

/// A service account to create.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateServiceAccount {
    /// Name of the account within its team.
    #[schema(value_type = String)]
    pub name: ServiceAccountName,
    /// Its role on the whole team. Default: none.
    pub role: Option<TeamRole>,
}

/// What a grant applies to. It needs exactly one of its fields.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GrantScope {
    /// A team, with all that it owns.
    #[schema(value_type = Option<String>)]
    pub team: Option<TeamName>,
    /// A single pipeline.
    #[schema(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Every team, including later ones.
    #[serde(default)]
    pub all_teams: bool,
}

/// A grant to add.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddGrant {
    /// A person (`ada`), a group (`group:backend`) or a service account (`payments/ci`).
    pub grantee: String,
    /// The role to grant.
    pub role: TeamRole,
    /// What the role applies to.
    pub scope: GrantScope,
    /// The only environments in which the role holds. Default: no limit.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub environments: Vec<EnvironmentName>,
}

/// The grants to remove.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeGrant {
    /// The person, group or service account that holds them.
    pub grantee: String,
    /// The only role to remove. Default: all roles.
    pub role: Option<TeamRole>,
    /// What the roles apply to. Without `role`, a team includes its pipelines.
    pub scope: GrantScope,
}

/// Selection of grants.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct GrantFilter {
    /// Only the grants of this person, group or service account.
    pub grantee: Option<String>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of items, 1 to 500. Default: 50.
    pub limit: Option<usize>,
}

//! The one function that decides access. It reads no state, and knows neither commands nor
//! endpoints.

use std::collections::BTreeSet;

use swell_records::{
    access::{Lack, Permission},
    team::{Grant, Scope, TeamRole},
};
use swell_values::{
    ids::{EnvironmentName, PipelineName, TeamName},
    principal::Role,
};

/// A principal with all grants that apply to it, including those of its groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub role: Role,
    pub name: String,
    pub grants: Vec<Grant>,
}

/// Whose a resource is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Owner {
    /// Only administrators have access.
    #[default]
    Nobody,
    /// The members of all teams see it, and administrators manage it.
    Site,
    Team(TeamName),
}

/// What the decision knows about a resource.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    pub owner: Owner,
    /// The pipeline itself, or the pipelines that build a repository.
    pub pipelines: Vec<PipelineName>,
    /// The environment of a deployment.
    pub environment: Option<EnvironmentName>,
    /// Whether that environment is protected. For a pipeline or a repository, whether a protected
    /// environment relies on it.
    pub is_protected: bool,
    /// The developers whom the environment's protection names as operators.
    pub operators: BTreeSet<String>,
}

/// Decides whether `holder` has `permission` on the resource that `facts` describe.
///
/// # Errors
/// What the holder lacks.
pub fn decide(holder: &Holder, permission: Permission, facts: &Facts) -> Result<(), Lack> {
    use Permission as P;

    match holder.role {
        // An automatic deploy must not admit a pipeline that no operator has seen.
        Role::System if permission == P::DeployFirst => {
            return require(!facts.is_protected, Lack::Operator);
        }
        Role::System if permission == P::Vouch => return Err(Lack::Person),
        Role::System | Role::Admin => return Ok(()),
        Role::Agent | Role::Gateway | Role::Runner | Role::Server => {
            return require(permission == P::Report, Lack::Person);
        }
        Role::Developer | Role::Viewer | Role::Member | Role::Service => {}
    }

    let at_least = |role| check_role(holder, facts, role);
    let person = require(holder.role != Role::Service, Lack::Person);
    let is_default_team = matches!(&facts.owner, Owner::Team(team) if team.is_default());
    match permission {
        P::UseOwnAccount => Ok(()),
        P::ReadSite => require(!holder.grants.is_empty(), Lack::Membership),
        P::Read => at_least(TeamRole::Viewer),

        P::ReadOutput
        | P::Preview
        | P::Push
        | P::Build
        | P::Upload
        | P::Deploy
        | P::Pause
        | P::Abort
        | P::Hold
        | P::RollBack => at_least(TeamRole::Developer),
        P::Approve => at_least(TeamRole::Developer).and(person),

        P::RollBackFurther
        | P::DeployFirst
        | P::Resume
        | P::StopRollback
        | P::SkipGate
        | P::LiftHold
        | P::LiftQuarantine
        | P::Restart
        | P::Scale
        | P::RunCommand
        | P::SetFlag
        | P::SetMaintenance
        | P::Undeploy
        | P::Attach => {
            if !facts.is_protected {
                return at_least(TeamRole::Developer);
            }
            at_least(TeamRole::Viewer)?;
            require(at_least(TeamRole::Operator).is_ok(), Lack::Operator)
        }
        P::UseBranchSecrets => at_least(TeamRole::Operator),

        // A site without teams has no owners, and its developers set up their own pipelines.
        P::Create | P::Configure if is_default_team => at_least(TeamRole::Developer),
        P::Create
        | P::Configure
        | P::Manage
        | P::ManageSecrets
        | P::ManageData
        | P::ManageDomains
        | P::ManageImages => at_least(TeamRole::Owner),
        P::ManageMembers => at_least(TeamRole::Owner).and(person),
        P::ChangeSource => {
            at_least(TeamRole::Viewer)?;
            require(!facts.is_protected, Lack::Administrator)?;
            at_least(TeamRole::Owner)
        }

        P::Administer | P::Vouch if facts.owner == Owner::Site => Err(Lack::Administrator),
        P::Administer | P::Vouch => at_least(TeamRole::Viewer).and(Err(Lack::Administrator)),
        P::Report => Err(Lack::Machine),
    }
}

fn require(is_met: bool, lack: Lack) -> Result<(), Lack> {
    if is_met { Ok(()) } else { Err(lack) }
}

fn check_role(holder: &Holder, facts: &Facts, needed: TeamRole) -> Result<(), Lack> {
    match &facts.owner {
        Owner::Nobody => Err(Lack::Visibility),
        Owner::Site => {
            require(needed == TeamRole::Viewer, Lack::Administrator)?;
            require(!holder.grants.is_empty(), Lack::Membership)
        }
        Owner::Team(team) => {
            let role = role_on(holder, team, facts).ok_or(Lack::Visibility)?;
            require(role >= needed, Lack::Role(needed))
        }
    }
}

/// The highest role that `holder` has on a resource of `team`.
fn role_on(holder: &Holder, team: &TeamName, facts: &Facts) -> Option<TeamRole> {
    let role_in = |scope: Scope| {
        let grants = holder.grants.iter().filter(|grant| grant.scope == scope);
        grants.map(|grant| role_given(grant, facts.environment.as_ref())).max()
    };
    let on_team = role_in(Scope::AllTeams).max(role_in(Scope::Team(team.clone())));

    // A push reaches every pipeline of a repository, so the lowest role among them counts.
    let each = || facts.pipelines.iter().map(|name| role_in(Scope::Pipeline(name.clone())));
    let on_all_pipelines = each().min().flatten();
    let on_any_pipeline = each().any(|role| role.is_some()).then_some(TeamRole::Viewer);

    let role = on_team.max(on_all_pipelines).max(on_any_pipeline)?;
    let is_named_operator = role == TeamRole::Developer && facts.operators.contains(&holder.name);
    Some(if is_named_operator { TeamRole::Operator } else { role })
}

fn role_given(grant: &Grant, environment: Option<&EnvironmentName>) -> TeamRole {
    let Some(only) = &grant.environments else { return grant.role };
    if environment.is_some_and(|name| only.contains(name)) { grant.role } else { TeamRole::Viewer }
}

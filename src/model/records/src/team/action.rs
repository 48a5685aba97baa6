//! The commands on teams, grants and service accounts.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::ids::{EnvironmentName, TeamName};

use super::{
    grant::{Grant, Grantee, Scope, TeamRole},
    state::{Owned, ServiceAccountId},
};

/// Actions on teams.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TeamAction {
    /// Creates a team with its first owners: `team.created`, `team.edited`, `grant.added`.
    Create { name: TeamName, owners: Vec<Grantee>, allow: Box<Allowance> },
    /// Changes what a team may use: `team.edited`. What is deployed keeps running.
    Edit { name: TeamName, allow: Box<Allowance>, deny: Box<Allowance> },
    /// Removes a team that owns nothing, with its grants and service accounts: `team.removed`.
    Remove { name: TeamName },
    /// Gives a pipeline or a repository to another team: `ownership.transferred`. A repository
    /// takes along its pipelines, and a pipeline a repository that only it builds. The grants on
    /// those pipelines end.
    Transfer { owned: Owned, to: TeamName },
    /// Adds a grant, or replaces its environments: `grant.added`.
    Grant(Box<Grant>),
    /// Removes one role of a grantee in a scope, or all of them: `grant.removed`.
    Revoke { grantee: Grantee, scope: Scope, role: Option<TeamRole> },
    /// Creates a service account, with a role on its team if one is given:
    /// `team.service-account-created`.
    CreateServiceAccount { id: ServiceAccountId, role: Option<TeamRole> },
    /// Removes a service account with its grants, and revokes its tokens:
    /// `team.service-account-removed`.
    RemoveServiceAccount { id: ServiceAccountId },
}

/// Things that an administrator allows or denies a team.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowance {
    pub all_environments: bool,
    pub environments: BTreeSet<EnvironmentName>,
    pub domains: BTreeSet<String>,
    pub sources: BTreeSet<String>,
}

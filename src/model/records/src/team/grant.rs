//! Grants: who has which role, and where.

use std::{collections::BTreeSet, fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};
use swell_values::{
    ids::{EnvironmentName, IdError, PipelineName, TeamName},
    principal::is_user,
    subject::Subject,
};
use utoipa::ToSchema;

use super::state::ServiceAccountId;
use crate::tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, TablesError, key};

/// The longest name of a group, in bytes.
const GROUP_BYTES_MAX: usize = 256;

/// A role on a team or a pipeline. Each role includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum TeamRole {
    /// Reads status, history, code and build logs.
    Viewer,
    /// Also pushes, builds and deploys.
    Developer,
    /// Also steers deployments in protected environments.
    Operator,
    /// Also manages members, pipelines, secrets and domains.
    Owner,
}

impl TeamRole {
    /// All roles, the lowest first.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.as_array().expect("same length");

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for TeamRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for TeamRole {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        Self::ALL.into_iter().find(|role| role.name() == text).ok_or_else(|| IdError {
            text: text.to_owned(),
            expected: "a role: viewer, developer, operator or owner",
        })
    }
}

/// The holder of a grant. Written `ada`, `group:backend` or `payments/ci`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grantee {
    Person(String),
    /// A group of the identity provider.
    Group(String),
    ServiceAccount(ServiceAccountId),
}

impl fmt::Display for Grantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Person(name) => f.write_str(name),
            Self::Group(name) => write!(f, "group:{name}"),
            Self::ServiceAccount(id) => write!(f, "{id}"),
        }
    }
}

impl FromStr for Grantee {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        if let Some(group) = text.strip_prefix("group:")
            && (1..=GROUP_BYTES_MAX).contains(&group.len())
            && !group.chars().any(char::is_control)
        {
            return Ok(Self::Group(group.to_owned()));
        }
        if is_user(text) {
            return Ok(Self::Person(text.to_owned()));
        }
        text.parse().map(Self::ServiceAccount).map_err(|_| IdError {
            text: text.to_owned(),
            expected: "a person (`ada`), a group (`group:backend`) or a service account \
                       (`payments/ci`)",
        })
    }
}

/// What a grant applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Every team, as for monitoring or for a site's on-call engineers.
    AllTeams,
    Team(TeamName),
    Pipeline(PipelineName),
}

impl Scope {
    /// The subject of the events about its grants.
    pub fn subject(&self) -> Subject {
        match self {
            Self::AllTeams => Subject::Cluster,
            Self::Team(name) => Subject::Team(name.clone()),
            Self::Pipeline(name) => Subject::Pipeline(name.clone()),
        }
    }
}

/// A role that someone has in a scope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub grantee: Grantee,
    pub scope: Scope,
    pub role: TeamRole,
    /// If set, the role holds only in these environments, and the grantee is otherwise a viewer.
    pub environments: Option<BTreeSet<EnvironmentName>>,
}

impl Grant {
    /// Reads the grants of `grantee`.
    pub fn held_by<T: ReadTables>(tables: &T, grantee: &Grantee) -> Result<Vec<Self>, TablesError> {
        tables.scan(&Scan::prefix(key(grantee.to_string().as_str())), SCAN_RECORDS_MAX)
    }

    /// Reads the grants on exactly `scope`.
    pub fn on<T: ReadTables>(tables: &T, scope: &Scope) -> Result<Vec<Self>, TablesError> {
        let range = Scan::prefix(key(scope.subject().to_string().as_str()));
        let listed: Vec<GrantByScope> = tables.scan(&range, SCAN_RECORDS_MAX)?;
        Ok(listed.into_iter().map(|listed| listed.0).collect())
    }
}

impl Record for Grant {
    const TABLE: Table = Table::Grants;

    fn key(&self) -> Key {
        let scope = self.scope.subject().to_string();
        key(self.grantee.to_string().as_str()).then(scope.as_str()).then(self.role.name())
    }
}

/// Index of grants by their scope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantByScope(pub Grant);

impl Record for GrantByScope {
    const TABLE: Table = Table::GrantsByScope;

    fn key(&self) -> Key {
        let Grant { grantee, scope, role, .. } = &self.0;
        let scope = scope.subject().to_string();
        key(scope.as_str()).then(grantee.to_string().as_str()).then(role.name())
    }
}

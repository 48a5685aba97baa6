//! Records of teams, of their service accounts, and of what they own.

use std::{collections::BTreeSet, fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{EnvironmentName, IdError, PipelineName, RepositoryName, ServiceAccountName, TeamName},
    principal::Principal,
    subject::Subject,
    units::Timestamp,
};

use crate::tables::{Key, ReadTables, Record, Scan, Table, TablesError, key};

/// A team, with what administrators allow it to use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Team {
    pub name: TeamName,
    /// The environments to which its pipelines may deploy. None allows all, including later ones.
    pub environments: Option<BTreeSet<EnvironmentName>>,
    /// The hosts at and below which its owners may add domains.
    pub domains: BTreeSet<String>,
    /// The addresses at and below which its owners may name remote repositories and images.
    pub sources: BTreeSet<String>,
}

impl Team {
    /// A new team. The default team may use every environment, and any other team none.
    pub fn new(name: TeamName) -> Self {
        let environments = if name.is_default() { None } else { Some(BTreeSet::new()) };
        Self { name, environments, domains: BTreeSet::new(), sources: BTreeSet::new() }
    }

    /// Reads a team. The default team exists even without a record.
    pub fn find<T: ReadTables>(tables: &T, name: &TeamName) -> Result<Option<Self>, TablesError> {
        match tables.get(&key(name.as_str()))? {
            None if name.is_default() => Ok(Some(Self::new(name.clone()))),
            found => Ok(found),
        }
    }

    /// Whether the site has a team besides the default one, and so has teams to keep apart.
    pub fn are_several<T: ReadTables>(tables: &T) -> Result<bool, TablesError> {
        let first: Vec<Self> = tables.scan(&Scan::all(), 2)?;
        Ok(first.iter().any(|team| !team.name.is_default()))
    }

    /// Whether the team's pipelines may deploy to `environment`.
    pub fn may_use(&self, environment: &EnvironmentName) -> bool {
        self.environments.as_ref().is_none_or(|allowed| allowed.contains(environment))
    }
}

impl Record for Team {
    const TABLE: Table = Table::Teams;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }
}

/// Something that a team owns directly.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owned {
    Pipeline(PipelineName),
    Repository(RepositoryName),
}

impl Owned {
    /// The key of its [`Ownership`].
    pub fn key(&self) -> Key {
        match self {
            Self::Pipeline(name) => key("pipeline").then(name.as_str()),
            Self::Repository(name) => key("repository").then(name.as_str()),
        }
    }

    /// The subject of its events.
    pub fn subject(&self) -> Subject {
        match self {
            Self::Pipeline(name) => Subject::Pipeline(name.clone()),
            Self::Repository(name) => Subject::Repository(name.clone()),
        }
    }

    /// The team that has this name. A name without a record belongs to the default team. None if
    /// the name's team was removed or is unknown.
    pub fn team<T: ReadTables>(&self, tables: &T) -> Result<Option<TeamName>, TablesError> {
        let key = match self {
            Self::Pipeline(name) => Self::Pipeline(name.owner()).key(),
            Self::Repository(_) => self.key(),
        };
        let record: Option<Ownership> = tables.get(&key)?;
        Ok(record.map_or_else(|| Some(TeamName::default()), |record| record.team))
    }
}

/// The team that has a name. The record outlives a removal or a rename, because events, archived
/// builds and data on targets stay under that name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub owned: Owned,
    /// None if the team was removed, or if a restore has lost the pipeline.
    pub team: Option<TeamName>,
}

impl Record for Ownership {
    const TABLE: Table = Table::Ownerships;

    fn key(&self) -> Key {
        self.owned.key()
    }
}

/// The full name of a service account, written `TEAM/NAME`. No person's name contains a slash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceAccountId {
    pub team: TeamName,
    pub name: ServiceAccountName,
}

impl ServiceAccountId {
    /// The key of its [`ServiceAccount`].
    pub fn key(&self) -> Key {
        key(self.team.as_str()).then(self.name.as_str())
    }
}

impl fmt::Display for ServiceAccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.team, self.name)
    }
}

impl FromStr for ServiceAccountId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let (team, name) = text.split_once('/').ok_or_else(|| IdError {
            text: text.to_owned(),
            expected: "a service account, such as `payments/ci`",
        })?;
        Ok(Self { team: team.parse()?, name: name.parse()? })
    }
}

/// The identity of a program that works for a team.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAccount {
    pub id: ServiceAccountId,
    pub created_by: Principal,
    pub created_at: Timestamp,
}

impl Record for ServiceAccount {
    const TABLE: Table = Table::ServiceAccounts;

    fn key(&self) -> Key {
        self.id.key()
    }
}

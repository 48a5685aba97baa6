//! The reasons for which a command is rejected because of what a team owns or may use.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{EnvironmentName, RepositoryName, TeamName},
    subject::Subject,
};

use super::{grant::Grantee, state::ServiceAccountId};

/// Why a command on a team, or across teams, is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TeamRejection {
    #[error("team {team} may not use the environment {environment}")]
    EnvironmentNotAllowed { team: TeamName, environment: EnvironmentName },
    #[error("team {team} may not use the domain {host}")]
    DomainNotAllowed { team: TeamName, host: String },
    #[error("team {team} may not fetch from {address}")]
    SourceNotAllowed { team: TeamName, address: String },
    #[error("the gate `{0}` could read the metrics of other teams")]
    QueryNotAllowed(String),
    #[error("the repository {repository} does not belong to team {team}")]
    ForeignRepository { team: TeamName, repository: RepositoryName },
    #[error("the name of {0} is taken by another team")]
    NameTaken(Subject),
    #[error("the name of {0} is reserved for a team that was removed, or that a restore has lost")]
    NameWithoutTeam(Subject),
    #[error("{0} already leads to something that you do not manage")]
    HostTaken(String),
    #[error("you could create this in more than one team")]
    TeamNeeded,
    #[error("team {team} still owns {owned}")]
    NotEmpty { team: TeamName, owned: Subject },
    #[error("the default team cannot be removed")]
    DefaultTeam,
    #[error("team {0} would have no owner left")]
    LastOwner(TeamName),
    #[error("{grantee} has no such grant on {scope}")]
    NoGrant { grantee: Grantee, scope: Subject },
    #[error("`{entry}` is not among the things that team {team} may use")]
    NotListed { team: TeamName, entry: String },
    #[error("there is no service account {0}")]
    NoServiceAccount(ServiceAccountId),
    #[error("the service account {0} exists already")]
    ServiceAccountExists(ServiceAccountId),
    #[error("there can be at most {max} {what}")]
    TooMany { what: String, max: usize },
}

impl TeamRejection {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::EnvironmentNotAllowed { .. }
            | Self::DomainNotAllowed { .. }
            | Self::SourceNotAllowed { .. }
            | Self::QueryNotAllowed(_)
            | Self::ForeignRepository { .. } => "team_not_allowed",
            Self::NameTaken(_)
            | Self::NameWithoutTeam(_)
            | Self::HostTaken(_)
            | Self::ServiceAccountExists(_) => "exists",
            Self::TeamNeeded | Self::TooMany { .. } | Self::NotListed { .. } => "invalid",
            Self::NotEmpty { .. } | Self::DefaultTeam | Self::LastOwner(_) => "needed",
            Self::NoGrant { .. } | Self::NoServiceAccount(_) => "not_found",
        }
    }
}

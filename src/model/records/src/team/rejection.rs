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

    /// Advice on how to resolve the rejection.
    pub fn hint(&self) -> String {
        match self {
            Self::EnvironmentNotAllowed { team, environment } => {
                format!("an administrator can run `swell team allow {team} --env {environment}`")
            }
            Self::DomainNotAllowed { team, host } => {
                format!("an administrator can run `swell team allow {team} --domain {host}`")
            }
            Self::SourceNotAllowed { team, .. } => {
                format!("an administrator can run `swell team allow {team} --source ADDRESS`")
            }
            Self::QueryNotAllowed(_) => {
                "give each metric in the query the label pipeline=\"${pipeline}\" or \
                 release=\"${release}\", and remove any comment"
                    .into()
            }
            Self::ForeignRepository { .. } => {
                "use a repository of the same team, or ask an administrator".into()
            }
            Self::NameTaken(_) => {
                "choose another name, or ask an administrator for `swell team transfer`".into()
            }
            Self::NameWithoutTeam(_) => {
                "an administrator can give it to a team with `swell team transfer`".into()
            }
            Self::HostTaken(_) => "choose another host, or ask an administrator".into(),
            Self::TeamNeeded => "name one with `--team`; `swell team ls` lists them".into(),
            Self::NotEmpty { .. } => "remove that first, or see `swell team transfer`".into(),
            Self::DefaultTeam => "leave it empty instead".into(),
            Self::LastOwner(team) => {
                format!("add another first: `swell grant add NAME owner --team {team}`")
            }
            Self::NoGrant { .. } => "`swell grant ls` lists the grants".into(),
            Self::NotListed { team, .. } => format!("`swell team show {team}` lists them"),
            Self::NoServiceAccount(id) | Self::ServiceAccountExists(id) => {
                format!("`swell team show {}` lists the service accounts", id.team)
            }
            Self::TooMany { .. } => "remove some first".into(),
        }
    }
}

//! The remedies that only read.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{
        DeploymentId, EnvironmentName, PipelineName, RepositoryName, TargetName, TaskId, TeamName,
    },
    secret::SecretId,
    subject::Subject,
};

/// Something to read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Look {
    /// What runs where.
    Overview,
    /// The state of a pipeline, a build, a release or a rollout.
    Status(Subject),
    /// The explanation of a pipeline, a build or a rollout.
    Why(Subject),
    /// The output of a deployment's instances.
    Logs(DeploymentId),
    /// Where the data of a pipeline's services is.
    Data(PipelineName),
    Environment(EnvironmentName),
    Target(TargetName),
    Task(TaskId),
    Team(TeamName),
    Repository(RepositoryName),
    SecretVersions(SecretId),
    Servers,
    Authority,
    /// Whose token the person uses.
    Identity,
    List(Listing),
}

/// A list of all resources of one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Listing {
    Certificates,
    Domains,
    Environments,
    Forges,
    Gateways,
    Grants,
    Images,
    PackageHosts,
    People,
    Pipelines,
    Registries,
    Releases,
    Repositories,
    Runners,
    Secrets,
    Targets,
    Tasks,
    Teams,
    Tokens,
}

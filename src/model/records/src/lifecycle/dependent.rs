//! The dependents of a resource that is about to change: those that block the change, and those
//! that the change affects.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName, RolloutId, ServiceName, TargetName},
    secret::SecretId,
};

use crate::domain::DomainName;
use crate::placement::Shortfall;
use crate::protection::Loss;

/// A dependent that blocks a change for as long as it exists.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Blocker {
    #[error("rollout {0} has not ended")]
    Rollout(RolloutId),
    #[error("{pipeline} is deployed to {environment}")]
    Deployment { environment: EnvironmentName, pipeline: PipelineName },
    #[error("{0} has builds that have not ended")]
    Builds(PipelineName),
    /// A pipeline whose source is the repository.
    #[error("pipeline {0} builds it")]
    Pipeline(PipelineName),
    #[error("the domain {0} leads to it")]
    Domain(DomainName),
}

/// The effect of an allowed change on a dependent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Consequence {
    /// All instances are taken out of the routes and stopped.
    Stops {
        environment: EnvironmentName,
        pipeline: PipelineName,
        targets: u64,
    },
    Instances(Box<InstanceChange>),
    /// The cluster forgets that a service has data on `target`, and on `more` others.
    DataForgotten {
        deployment: DeploymentId,
        service: ServiceName,
        target: TargetName,
        more: u64,
    },
    /// A rollout loses the only targets that run its release, and then needs a person.
    RolloutStranded {
        pipeline: PipelineName,
        rollout: RolloutId,
    },
    /// Instances on a removed target are taken out of the routes, and run until its agent reaches
    /// a server.
    Abandoned(DeploymentId),
    /// A target that is removed has the only copy of an instance's data.
    OnlyCopy {
        deployment: DeploymentId,
        service: ServiceName,
        target: TargetName,
    },
    /// All instances stop and start again, because they may be connected to an old copy of data.
    Fenced(DeploymentId),
    /// The pipeline's builds, rollouts, releases and artifacts are deleted.
    HistoryDeleted(PipelineName),
    /// This many refs of the repository are deleted, together with their commits.
    RefsDeleted(u32),
    /// The environment's own value of this secret is deleted.
    SecretDeleted(SecretId),
    /// An accessory keeps running after its application has stopped.
    AccessoryStays(DeploymentId),
    /// The pipeline's next release may start a rollout to the environment.
    DeploysAgain {
        environment: EnvironmentName,
        pipeline: PipelineName,
    },
    /// The pipeline file of the newest release has sections for the environment. Those sections
    /// keep the environment's old name.
    NamedInFile {
        environment: EnvironmentName,
        pipeline: PipelineName,
    },
    /// Data, users and grants on targets belong to the pipeline's current name, and stay under that
    /// name.
    DataStays(PipelineName),
    /// Every branch of the pipeline's new repository counts as pushed.
    BranchesBuilt(PipelineName),
    /// The pipeline follows its repository to the new name.
    SourceFollows(PipelineName),
    /// A protection becomes weaker. The reason that this requires is its confirmation.
    Weakens(Loss),
}

/// How a change affects the instances of one service. All numbers count instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceChange {
    pub deployment: DeploymentId,
    pub service: ServiceName,
    pub stops: u64,
    pub starts: u64,
    /// Those of `starts` that begin with empty data directories.
    pub empty_starts: u64,
    /// The instances that serve now and are not affected.
    pub still_serving: u64,
    /// Whether instances stop only after their replacements serve.
    pub is_handed_over: bool,
    /// The instances that have a target afterward.
    pub placed: u64,
    pub wanted: u64,
    pub shortfall: Option<Shortfall>,
}

impl Consequence {
    /// Whether something is stopped or lost, so that a person should confirm the change.
    pub fn is_destructive(&self) -> bool {
        use Consequence::*;
        match self {
            Stops { .. }
            | DataForgotten { .. }
            | RolloutStranded { .. }
            | Abandoned(_)
            | OnlyCopy { .. }
            | Fenced(_)
            | HistoryDeleted(_)
            | RefsDeleted(_)
            | SecretDeleted(_)
            | NamedInFile { .. }
            | DataStays(_) => true,
            Instances(change) => change.stops + change.empty_starts > 0,
            AccessoryStays(_)
            | DeploysAgain { .. }
            | BranchesBuilt(_)
            | SourceFollows(_)
            | Weakens(_) => false,
        }
    }
}

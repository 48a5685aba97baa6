//! Dependents of a resource that is to be changed: those that forbid the change, and those that it
//! affects. Knows nothing of how they are found.

use serde::{Deserialize, Serialize};

use crate::ids::{EnvironmentName, PipelineName, RolloutId};

/// A dependent that forbids a change while it is there.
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
}

impl Blocker {
    /// The way out of it.
    pub fn hint(&self) -> String {
        match self {
            Blocker::Rollout(id) => format!("wait for {id}, or stop it with `swell abort {id}`"),
            Blocker::Deployment { environment, pipeline } => {
                format!("stop it with `swell undeploy {pipeline} --env {environment}`")
            }
            Blocker::Builds(_) => {
                "wait for the builds, or cancel them with `swell abort BUILD`".into()
            }
            Blocker::Pipeline(name) => {
                format!(
                    "run `swell pipeline rm {name}`, or give it another source with `swell pipeline edit {name} --repo REPO`"
                )
            }
        }
    }
}

/// The effect of an allowed change on a dependent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Consequence {
    /// Instances leave the routes and stop. `serving_after` counts the environment's other targets
    /// on which the pipeline serves now.
    Stops { environment: EnvironmentName, pipeline: PipelineName, targets: u64, serving_after: u64 },
    /// Targets start the stable release, all at once.
    Starts { environment: EnvironmentName, pipeline: PipelineName, targets: u64 },
    /// Instances on a removed target leave the routes, and nobody stops them.
    Abandoned(PipelineName),
    /// The pipeline's builds, rollouts, releases and artifacts are deleted.
    HistoryDeleted(PipelineName),
    /// So many refs of the repository are deleted, with their commits.
    RefsDeleted(u32),
    /// The pipeline's next release may start a rollout to the environment.
    DeploysAgain { environment: EnvironmentName, pipeline: PipelineName },
    /// The pipeline's newest release has sections for the environment, which do not follow its
    /// name.
    NamedInFile { environment: EnvironmentName, pipeline: PipelineName },
    /// Data, users and grants on targets belong to the pipeline's present name, and stay with it.
    DataStays(PipelineName),
    /// Every branch of the pipeline's new repository counts as pushed.
    BranchesBuilt(PipelineName),
    /// The pipeline follows its repository to the new name.
    SourceFollows(PipelineName),
}

impl Consequence {
    /// Whether something stops or is lost, so that a person should confirm it.
    pub fn is_destructive(&self) -> bool {
        use Consequence::*;
        match self {
            Stops { .. }
            | Abandoned(_)
            | HistoryDeleted(_)
            | RefsDeleted(_)
            | NamedInFile { .. }
            | DataStays(_) => true,
            Starts { .. } | DeploysAgain { .. } | BranchesBuilt(_) | SourceFollows(_) => false,
        }
    }
}

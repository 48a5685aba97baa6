//! The remedies that are commands on something other than what runs.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{
        EnvironmentName, PipelineName, ReleaseId, RepositoryName, RunnerName, TeamName, TokenId,
    },
    secret::SecretId,
};

/// A command on access, sources, builds, secrets, domains or servers. Most of these need input or a
/// judgment that only a person has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Manage {
    CreatePipeline,
    RemovePipeline(PipelineName),
    ChangeSource(PipelineName),
    SetLogin,
    CreateRepository,
    Unprotect {
        repository: RepositoryName,
        pattern: String,
    },
    CreateEnvironment,
    ShareTargets {
        protected: EnvironmentName,
        other: EnvironmentName,
    },
    RemoveWindow {
        environment: EnvironmentName,
        window: String,
    },
    /// Deploys a release of the person's choice.
    DeploySomeRelease(PipelineName),
    AbortFirstDeploy,
    UncordonSomeTarget,
    /// Moves an instance without data, by draining its target.
    DrainSomeTarget,
    /// Removes the target that has been away with data, so that a lower count can drop it.
    RemoveAbsentTarget,
    /// Builds the commit of a release again.
    RebuildCommit(ReleaseId),
    RebuildRef {
        pipeline: PipelineName,
        git_ref: String,
    },
    CancelSomeBuild,
    CancelSomeTask,
    DrainRunner(RunnerName),
    AddImage,
    ImportImageAgain(String),
    RemoveSomeImage,
    OpenRegistry(String),
    RemoveDomain(String),
    /// Changes what a secret may be used for.
    PermitSecret,
    SetSecret(SecretId),
    RotateSecret(SecretId),
    RevokeSecret {
        name: SecretId,
        version: u32,
    },
    CreateToken,
    RenewToken(TokenId),
    /// Revokes the token of a machine that another one replaces.
    RevokeMachine(TokenId),
    RevokeTokensOf(String),
    CreateJoinToken,
    /// Creates a join token that allows this property of a machine, such as `zone`.
    CreateJoinTokenFor(String),
    SignIn,
    RemovePerson(String),
    ChooseNameClaim,
    AllowEnvironment {
        team: TeamName,
        environment: EnvironmentName,
    },
    AllowDomain {
        team: TeamName,
        host: String,
    },
    AllowSource(TeamName),
    Transfer,
    AddOwner(TeamName),
    JoinServer,
    /// Removes a server that another one replaces.
    RemoveServer(u64),
    RemoveSomeServer,
}

//! The remedies that are no command: waiting, and steps outside Groundswell.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{EnvironmentName, PipelineName, RolloutId, ServiceName, TargetName, TaskId},
    units::Millis,
};

/// What to wait for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wait {
    /// The cluster goes on by itself, and nobody has to repeat anything.
    Nothing,
    Moment,
    For(Millis),
    Rollout(RolloutId),
    Task(TaskId),
    Restart,
    Builds,
    Tasks,
    /// The end of a freeze.
    Freeze,
    /// The time after which a disconnected target counts as lost.
    Lost(TargetName),
}

/// A step outside Groundswell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Starts an agent with labels that the environment selects.
    AddTarget(EnvironmentName),
    /// Starts an agent in the environment that has these labels too.
    AddSelectedTarget {
        environment: EnvironmentName,
        select: BTreeMap<String, String>,
    },
    /// Brings the machine back, or starts its agent.
    StartAgent(TargetName),
    /// Brings back or removes the targets of the environment that are away.
    ReconnectTargets(EnvironmentName),
    /// Brings back the target that has the data of this service.
    ReconnectData(ServiceName),
    /// Joins a machine again that a restored cluster does not know.
    JoinAgain(TargetName),
    /// Removes the cause of the failure that the target's agent reports.
    RepairTarget(TargetName),
    StartGateway,
    /// Repairs what two releases both need, such as a database that Groundswell does not run.
    FindSharedCause,
    /// Checks what the service needs and Groundswell does not run, such as another company's API.
    CheckDependencies,
    /// Gives the service more memory in swell.toml.
    RaiseMemoryLimit(ServiceName),
    StopAgent(TargetName),
    StopGateway,
    WidenPorts(TargetName),
    /// Gives the joining agent another address or port range.
    ChangeAddress,
    /// Gives the joining agent the address that it connects from.
    UseOwnAddress,
    RenameMachine,
    ForgetIdentity,
    JoinWithCurrentLabels,
    EditAgentSettings,
    UpgradeMachines,
    /// Lets another target run the service.
    AddInstance(ServiceName),
    /// Gives each environment its own targets.
    SeparateTargets,

    /// Changes the code or swell.toml, and pushes.
    PushFix,
    /// Commits and pushes a change that takes a build.
    PushChange,
    /// Makes the settings of a release smaller.
    ShrinkRelease,
    /// Commits a change, and pushes it to one of these branches.
    PushTo(Vec<String>),
    /// Pushes the newest commit again, after a restore has lost it.
    PushNewest,
    /// Deploys what the cluster would not deploy by itself.
    DeployByHand,
    PushNewTag,
    RevertCommits,
    MergeAndPush,
    /// Deploys a changed swell.toml, so that an accessory has a pending change.
    DeployDefinition,
    /// Changes this accessory in the swell.toml or the secrets of its application.
    EditOwner(PipelineName),
    /// Adds a section of this kind to swell.toml, such as `task`.
    AddSection(String),
    /// Gives the service, if it is known, a private network in swell.toml.
    UsePrivateNetwork(Option<String>),
    ChooseFreePort,
    /// Gives a service another name than that of a running accessory.
    RenameService,
    /// Writes `command` instead of `args` in swell.toml.
    WriteCommand,
    /// Names the port for requests in swell.toml.
    WriteHttpPort,
    /// Declares the directory of a database file as `data` or `disposable`.
    DeclareData,
    /// Limits the query of a gate to the pipeline's own metrics.
    LimitQuery,
    /// Deploys a release that does not need a secret.
    StopUsingSecret,

    AskAdministrator,
    AskOwner,
    AskOperator,
    AskOneOf(Vec<String>),
    AskForApproval(RolloutId),
    AskToUpload {
        environment: EnvironmentName,
        uploader: String,
    },
    SignInAgain,
    VerifyAddress,
    UseSingleSignOn,

    /// Removes what needs the resource, or what it owns.
    RemoveDependents,
    /// Removes some resources of a kind that has reached its limit.
    RemoveSome,
    /// Keeps what cannot be removed, and does not use it.
    LeaveEmpty,
    CorrectClock,
    ReconnectServers,
    /// Gives the joining server another name or peer address.
    RenameServer,
    LeaveLoopback,
    UpgradeServers,
    ReportDefect,
}

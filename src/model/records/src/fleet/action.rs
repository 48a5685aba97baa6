//! The commands for environments, targets, gateways and runners.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{
        EnvironmentName, GatewayId, PipelineName, ReleaseId, RolloutId, RunnerName, SecretName,
        TargetName,
    },
    service::ServedServices,
};

use super::{
    EnvironmentEdit, PolicyLimits, TargetInfo, observation::TargetReports, outdated::Machine,
};
use crate::{build::RunnerInfo, failing_requests::FailingRequests, flag::watch::FlagWatchStep};

/// Actions on environments. Users propose them, unless a variant says otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum EnvironmentAction {
    /// Creates an environment with the targets that its selector matches. Rejected if the name is
    /// taken.
    Create {
        name: EnvironmentName,
        /// The labels that select its targets.
        selector: BTreeMap<String, String>,
        policy: PolicyLimits,
    },
    /// Changes the selector or the policy: `environment.edited` for each setting. A change of the
    /// selector is rejected while a rollout is running.
    Edit { name: EnvironmentName, edit: EnvironmentEdit },
    /// Renames an environment that runs nothing: `environment.renamed`.
    Rename { name: EnvironmentName, to: EnvironmentName },
    /// Removes an environment that runs nothing: `environment.removed`.
    Remove {
        name: EnvironmentName,
        #[serde(default)]
        why: Option<String>,
    },
    /// Stops a pipeline in this environment: `environment.pipeline-undeployed`. Quarantines are
    /// kept. Rejected during a rollout of the pipeline, and during a freeze.
    Undeploy { name: EnvironmentName, pipeline: PipelineName, why: Option<String> },
    /// Blocks rollouts that have not begun, except rollbacks, until the environment is unfrozen.
    Freeze { name: EnvironmentName, why: String },
    /// Ends a freeze: the rollouts that it blocked can begin.
    Unfreeze { name: EnvironmentName },
    /// Allows a release that was rolled back in this environment to be deployed again. Rejected if
    /// the release is not quarantined.
    ClearQuarantine { name: EnvironmentName, release: ReleaseId },
    /// Requests new instances of a pipeline on one target, or on all targets that are not cordoned:
    /// `environment.restart-requested`. Proposed by users. Rejected while a rollout or another
    /// restart of the deployment is running.
    Restart {
        name: EnvironmentName,
        pipeline: PipelineName,
        target: Option<TargetName>,
        why: Option<String>,
    },
    /// Tells some of `targets` to restart the instances that keep failing their probes:
    /// `environment.restart-requested`. Proposed by the leader. Changes nothing if
    /// `rollout::healing` decides to wait.
    Heal { name: EnvironmentName, pipeline: PipelineName, targets: RoaringBitmap },
    /// Brings the placement of a deployment up to date with its environment's targets:
    /// `environment.instances-moved`. Proposed by the leader.
    MoveInstances { name: EnvironmentName, pipeline: PipelineName },
    /// Records that the database of an accessory now has the current version of `secret` as its
    /// password, and restarts the application with it: `secret.granted`,
    /// `environment.restart-requested`. The accessory keeps running. Proposed by users.
    AdoptPassword {
        name: EnvironmentName,
        /// The accessory, such as `shop+db`.
        pipeline: PipelineName,
        secret: SecretName,
        /// The version that was set in the database. Rejected unless it is the current one.
        version: u32,
        why: Option<String>,
    },
    /// Takes the next step of a restart, if one is due: `environment.restart-advanced`,
    /// `environment.restart-ended`. Without a restart, begins one for the targets that hold an old
    /// password. Proposed by the leader.
    AdvanceRestart {
        name: EnvironmentName,
        pipeline: PipelineName,
        /// Targets of the current batch that missed the deadline.
        overdue: RoaringBitmap,
    },
    /// Assigns the stable release to targets that missed an in-place rollout:
    /// `environment.targets-caught-up`. Proposed by the leader. Rejected while a rollout
    /// of the deployment is running, or if more targets would be unavailable than allowed.
    CatchUp {
        name: EnvironmentName,
        pipeline: PipelineName,
        targets: RoaringBitmap,
        /// Targets of earlier steps that missed the deadline. They no longer count as unavailable.
        given_up: RoaringBitmap,
    },
    /// Rolls out the current version of a secret, as a copy of the stable release. While a rollout
    /// is open, the rotation waits: `environment.rotation-queued`.
    RotateSecret {
        name: EnvironmentName,
        pipeline: PipelineName,
        secret: SecretName,
        why: Option<String>,
    },
    /// Starts the rotation that waited, if it is due. Proposed by the leader.
    StartRotation { name: EnvironmentName, pipeline: PipelineName },
    /// Stops the old release that `rollout` left warm: `environment.warm-time-ended`. Proposed by
    /// the leader.
    StopWarmRelease { name: EnvironmentName, pipeline: PipelineName, rollout: RolloutId },
    /// Takes a step of the watch after a flag's change: `flag.suspected`. Does nothing unless the
    /// deployment still has this `revision`. Proposed by the leader.
    WatchFlags { name: EnvironmentName, pipeline: PipelineName, revision: u64, step: FlagWatchStep },
    /// Records that too many of a deployment's requests have begun to fail, or with `None` that it
    /// has recovered: `environment.requests-failing`, `environment.requests-recovered`. Proposed by
    /// the leader.
    RecordFailingRequests {
        name: EnvironmentName,
        pipeline: PipelineName,
        failing: Option<FailingRequests>,
    },
}

/// Actions on targets, runners and gateways.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FleetAction {
    /// Adds a target to the fleet and to every environment that selects it, or updates the
    /// properties of a known target: `target.joined`. Proposed for an agent that connects. Rejected
    /// if another target has the same address and overlapping ports.
    Join { info: TargetInfo },
    /// Excludes a target from rollouts, and from routes as long as other targets serve. Proposed by
    /// users.
    Cordon { name: TargetName, why: String },
    /// Includes a cordoned target in rollouts again. A drained target also returns to its
    /// environments. Proposed by users.
    Uncordon { name: TargetName },
    /// Cordons a target, and takes it out of its environments once its counted instances are
    /// replaced: `target.drained`. Proposed by users, and by the target's agent.
    Drain {
        name: TargetName,
        why: Option<String>,
        /// Accepts that a service stops. For a target that is draining already, ends the wait.
        #[serde(default)]
        allow_outage: bool,
    },
    /// Sets labels of a target, and removes those whose value is `None`: `target.relabeled`.
    /// Proposed by admins.
    Relabel { name: TargetName, labels: BTreeMap<String, Option<String>>, allow_outage: bool },
    /// Renames a target without changing what it runs: `target.renamed`. Proposed by users.
    /// Rejected while the target's agent is connected.
    Rename { name: TargetName, to: TargetName },
    /// Removes a target with its reports, its reserved ports and its membership. Proposed by users.
    /// Rejected unless the target's agent is disconnected and the target is lost or cordoned. No
    /// agent may then join under its name.
    Remove { name: TargetName },
    /// Lets an agent join under the name of a removed target: `target.admitted`. Proposed by users.
    Admit { name: TargetName },
    /// Declares targets lost until they connect again: `fleet.lost-targets-changed`. Proposed by
    /// the leader once their agents have been disconnected for `fleet::TARGET_GRACE`.
    /// Skips targets that are connected.
    DeclareLost { targets: RoaringBitmap },
    /// Replaces the set of targets whose agents are connected and do not answer. Proposed by the
    /// leader.
    RecordSilence { targets: RoaringBitmap },
    /// Records which agents connected to a server and which disconnected since that server's last
    /// such command: `fleet.presence-changed`. Proposed by each server at most once a second, and
    /// by the leader for a server that does not respond.
    RecordPresence {
        server: u64,
        /// Targets whose agents connected. May include targets that were already connected.
        connected: RoaringBitmap,
        /// Targets whose agents disconnected.
        disconnected: RoaringBitmap,
    },
    /// Records reports of targets, and counts them in their rollouts: `instance.failed`,
    /// `instance.restarted`, `instance.recovered`, `fleet.instances-changed`, `rollout.progressed`,
    /// or no event at all. Proposed by each server at most every 100 ms.
    RecordReports {
        /// The reports by target. A target appears once for each message that its agent sent.
        targets: Vec<TargetReports>,
    },
    /// Records whether a machine awaits its upgrade. Appends no event. Proposed by the
    /// machine's server when a session shows that this has changed.
    RecordVersion { machine: Machine, is_outdated: bool },
    /// Adds a runner, or changes the resources that it offers: `runner.registered`. Proposed by the
    /// runner's server.
    RegisterRunner { name: RunnerName, info: RunnerInfo },
    /// Replaces the labels of a runner, drains it, or ends its drain: `runner.edited` for each
    /// change. Proposed by admins.
    EditRunner {
        name: RunnerName,
        labels: Option<BTreeMap<String, String>>,
        is_drained: Option<bool>,
    },
    /// Removes a runner: `runner.removed`. Proposed by admins, and by the scheduler for a runner
    /// that left its pool. Rejected while the runner has attempts.
    RemoveRunner { name: RunnerName },
    /// Registers a gateway, so that every server waits for it to apply routes before instances
    /// drain. Appends no event. The gateway's server proposes this action before it sends routes to
    /// the gateway.
    RegisterGateway { id: GatewayId, name: String, serves: ServedServices },
    /// Records that gateways have a session again, or have had none for a few seconds. Appends no
    /// event. Proposed by the leader.
    RecordGatewayPresence { gateways: Vec<GatewayId>, is_connected: bool },
    /// Removes the gateways of this name, so that nothing waits for them or misses them:
    /// `gateway.removed`. Proposed by admins.
    RemoveGateway { name: String },
    /// Stops waiting for gateways that have had no session for their grace period. They stay listed
    /// as lost. Appends no event. Proposed by the leader.
    ForgetGateways { gateways: Vec<GatewayId> },
}

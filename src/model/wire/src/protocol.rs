//! Messages between agents and servers: MessagePack frames on a WebSocket. Large content goes over
//! HTTP instead.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use serde::{Deserialize, Serialize};
use swell_records::{
    flag::FlagValues,
    fleet::{
        TargetInfo,
        observation::{AssignedBy, Report, ReportsHash},
    },
    restore::Inventory,
};
use swell_values::{
    digest::Digest,
    ids::{AgentId, DeploymentId, RolloutId, TargetName},
    service::ServiceKey,
    units::Millis,
};

use crate::{
    clone::AssignedClone,
    data::AssignedVolume,
    desired::{DesiredChange, DesiredRelease, DesiredTarget, StateVersion},
    distribution::{DistributionPlan, FetchReport},
    history::{Usage, UsageQuery},
    names::{AddressUpdate, TargetsHash},
    processes::{ProcessQuery, ProcessReport},
    service_logs::LogRequest,
    task::messages::AssignedTask,
};

/// The largest frame of a session, in bytes. Routes of gateways may be larger. A message that grows
/// with the number of deployments must be split by [`crate::frames`].
pub const FRAME_BYTES_MAX: usize = 4 << 20;

/// The largest frame with routes for a gateway, in bytes: enough for 200,000 instances.
pub const ROUTES_BYTES_MAX: usize = 64 << 20;

/// Interval at which a server sends heartbeats to each agent, and a gateway to its server. Agents
/// answer each heartbeat.
pub const HEARTBEAT_EVERY: Millis = Millis::from_secs(10);

/// Time without a frame after which either side closes the session.
pub const SILENCE_MAX: Millis = Millis::from_secs(30);

/// Version of the messages that agents, runners and gateways exchange with servers. Raise it with
/// every change to a message, at most once between two releases. docs/reference/compatibility.md
/// has the rules for such a change.
pub const PROTOCOL_VERSION: u16 = 13;

/// Whether a machine of this protocol version runs the previous release. It takes part in
/// everything, but must be sent only what that release understands.
pub const fn awaits_upgrade(machine: u16) -> bool {
    machine < PROTOCOL_VERSION
}

/// Whether a server of protocol version `server` accepts a machine of version `machine`. It accepts
/// its own version and the previous one, so that the fleet stays connected while the servers are
/// upgraded first.
pub const fn is_accepted(machine: u16, server: u16) -> bool {
    machine == server || machine == server.saturating_sub(1)
}

/// Messages from an agent to its server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant)] // one hello a session: a box would only cost an allocation
pub enum AgentToServer {
    /// The first frame of a session.
    Hello(AgentHello),
    /// The answer to [`ServerToAgent::InventoryWanted`].
    Inventory(Inventory),
    /// Some deployments of the [`AgentToServer::Inventory`] that follows.
    InventoryPart(Inventory),
    /// Reports on the deployments that changed. Sequence numbers grow by one within an incarnation,
    /// across sessions. A report that was not acknowledged is sent again in the next session, with
    /// the same number.
    Report {
        /// Position of this message in its incarnation, from 1.
        sequence: u64,
        /// The newest report on each deployment that changed.
        reports: Vec<Report>,
    },
    /// Progress of the artifacts that the agent fetches. This message is not acknowledged, and is
    /// not sent again if it is lost.
    Fetched(Vec<FetchReport>),
    /// Whether a disk of the target is full. Sent when that changes; a session begins with false.
    DiskFull(bool),
    /// Bytes of output that did not reach the target's journal, since the last such message.
    OutputDropped(u64),
    /// The answer to [`ServerToAgent::ReadProcesses`].
    Processes { rollout: RolloutId, report: ProcessReport },
    /// The answer to [`ServerToAgent::ReadUsage`]. Not sent if nothing runs.
    Usage(Vec<(ServiceKey, Usage)>),
    /// The agent's answer to each [`ServerToAgent::Heartbeat`]. Because agents answer instead of
    /// using their own timers, a fleet's heartbeats arrive together, and the server wakes up once
    /// for all of them.
    Heartbeat,
}

/// Identity of an agent, with hashes of its desired state and its reports, so that only differences
/// are sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentHello {
    /// [`PROTOCOL_VERSION`] of the agent.
    pub version: u16,
    /// Properties of its target.
    pub info: TargetInfo,
    /// The id from the agent's data directory. If two agents claim the same target, the second is
    /// refused.
    pub agent: AgentId,
    /// A counter on the agent's disk that grows with each start. It orders the agent's reports
    /// across restarts.
    pub incarnation: u64,
    /// Version of the desired state that the agent follows.
    pub following: StateVersion,
    /// [`DesiredTarget::hash`] of the desired state that the agent follows, or `None` if it follows
    /// none. If the server's desired state has the same hash, the server does not send it.
    pub desired_hash: Option<Digest>,
    /// [`DesiredTarget::assigned_by`] of the desired state that the agent follows. If a rollout has
    /// assigned the same releases again, the server resends the state, so that the agent's reports
    /// answer the new step.
    #[serde(default, rename = "steps")]
    pub assigned_by: BTreeMap<DeploymentId, AssignedBy>,
    /// [`ReportsHash`] of the newest report on every deployment. If the server has recorded reports
    /// with the same hash, the agent need not send them again.
    pub reports_hash: ReportsHash,
    /// Sequence number of the message that completes the agent's reports, for a server whose
    /// recorded reports differ from `reports_hash`. The target does not count as connected before
    /// that message, so that no rollout judges it by older reports: see
    /// [`ReturningAgent`](crate::fleet::ReturningAgent).
    #[serde(default)]
    pub reports_sequence: u64,
    /// Identifies the targets' addresses that the agent knows, so that only changes are sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub targets_hash: Option<TargetsHash>,
}

/// Messages from a server to an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerToAgent {
    /// Asks what the target runs. Sent before `Welcome`, once after each restore.
    InventoryWanted,
    /// The session is open.
    Welcome {
        /// Whether the reports in state match the agent's `reports_hash`. If not, the agent reports
        /// on every deployment again.
        reports_known: bool,
    },
    /// The desired state of the target. Sent when it differs from the one that the agent follows.
    Desired(DesiredTarget),
    /// The desired state, sent as a difference from the previous desired state of this session. The
    /// first one in a session is relative to the state that the hello's `desired_hash` names.
    DesiredChange(Box<DesiredChange>),
    /// Releases that belong to the next [`ServerToAgent::DesiredChange`], and do not fit into its
    /// frame. The agent does not act on them before that message.
    DesiredPart(BTreeMap<DeploymentId, DesiredRelease>),
    /// The artifacts to fetch, and the sources to fetch them from. An agent with a peer key gets
    /// this plan at the start of each session and whenever it changes, before the desired state
    /// that needs it.
    Distribution(DistributionPlan),
    /// All reports up to this sequence number are applied.
    Acknowledged {
        /// A sequence number within the agent's current incarnation.
        sequence: u64,
    },
    /// Every gateway has applied routes that reflect the reports up to this sequence number, and
    /// will still do so after a restart. Instances that those reports no longer show as serving may
    /// now drain. Sent only after [`ServerToAgent::Acknowledged`] for the same reports.
    Routed {
        /// A sequence number within the agent's current incarnation.
        sequence: u64,
    },
    /// The open runs of tasks that are assigned to the target. Sent when they change.
    Tasks(Vec<AssignedTask>),
    /// The volumes of which the target is a worker. Sent at the start of each session and when they
    /// change, but never to an agent that awaits its upgrade.
    Volumes(Vec<AssignedVolume>),
    /// The clones that the target runs. Sent like [`ServerToAgent::Volumes`].
    Clones(Vec<AssignedClone>),
    /// The flags of one deployment of the target, as of `state_version`. Sent at the start of each
    /// session and whenever they change.
    Flags { state_version: StateVersion, values: Arc<FlagValues> },
    /// Names and addresses, for a target whose environments have private networks. Sent at the
    /// start of each session and whenever they change, before the desired state that needs them.
    Addresses(Box<AddressUpdate>),
    /// Requests a page of the services' output.
    ReadLogs(Box<LogRequest>),
    /// Requests a report on the processes of a rollout's releases.
    ReadProcesses(Box<ProcessQuery>),
    /// Requests the services' use of CPU and memory. Sent once a minute, with a heartbeat.
    ReadUsage(UsageQuery),
    /// The server is alive and the desired state has not changed.
    Heartbeat,
    /// The server refuses this agent. Retrying does not help until the cause is fixed.
    Refused(Refusal),
    /// The server is overloaded or about to stop.
    Busy {
        /// Minimum time to wait before connecting again, to any server.
        retry_after: Millis,
    },
}

/// Why a server refuses an agent or a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Another agent for this target is connected, or was connected less than
    /// [`TARGET_GRACE`](crate::fleet::TARGET_GRACE) ago.
    NameInUse {
        /// Address of the other agent.
        by: IpAddr,
    },
    /// Another target has this address and an overlapping port range: gateways could not tell their
    /// instances apart.
    AddressInUse {
        /// The other target.
        by: TargetName,
    },
    /// The agent speaks another version of these messages.
    Version {
        /// [`PROTOCOL_VERSION`] of the server.
        server: u16,
    },
    /// The machine follows a later state than the cluster has ever had. Either a backup was
    /// restored or the cluster was founded again. An admin has to begin a new generation
    /// ([`BeginGeneration`](crate::command::ClusterAction::BeginGeneration)).
    AheadOfCluster { following: StateVersion, cluster: StateVersion },
    /// The rules reject the agent's [`TargetInfo`].
    Rejected {
        /// Code of the [`Rejection`](crate::rejection::Rejection).
        code: String,
        /// Text of the rejection.
        reason: String,
    },
}

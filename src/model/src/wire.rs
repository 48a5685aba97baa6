//! Messages between agents and servers: MessagePack frames on a WebSocket. Large content goes over
//! HTTP instead.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use serde::{Deserialize, Serialize};

pub use crate::ids::AgentId;
use crate::{
    digest::Digest,
    distribution::{DistributionPlan, FetchReport},
    flag::FlagValues,
    fleet::{
        TargetInfo,
        observation::{AssignedBy, Report, ReportsHash},
    },
    ids::{PipelineName, TargetName},
    rollout::assignment::{DesiredChange, DesiredTarget, StateVersion},
    service_logs::LogRequest,
    task::messages::AssignedTask,
    units::Millis,
};

/// The largest frame of a session, in bytes. Routes of gateways may be larger.
pub const FRAME_BYTES_MAX: usize = 4 << 20;

/// The largest frame with routes for a gateway, in bytes: enough for 200,000 instances.
pub const ROUTES_BYTES_MAX: usize = 64 << 20;

/// Interval between heartbeats of a server to each agent, which answers them, and of a gateway to
/// its server.
pub const HEARTBEAT_EVERY: Millis = Millis::from_secs(10);

/// Time without a frame after which either side closes the session.
pub const SILENCE_MAX: Millis = Millis::from_secs(30);

/// Version of the messages that agents, runners and gateways exchange with servers. Raise it with
/// every change to a message, at most once between two releases. docs/reference/compatibility.md
/// has the rules for such a change.
pub const PROTOCOL_VERSION: u16 = 11;

/// Whether a server of protocol version `server` accepts a machine of version `machine`. It accepts
/// its own version and the previous one, so that the fleet stays connected while the servers are
/// upgraded first.
pub const fn is_accepted(machine: u16, server: u16) -> bool {
    machine == server || machine == server.saturating_sub(1)
}

/// Messages of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant)] // one hello a session: a box would only cost an allocation
pub enum AgentToServer {
    /// The first frame of a session.
    Hello(AgentHello),
    /// Reports on the pipelines that changed. Sequence numbers grow by one within an incarnation,
    /// across sessions. A report that was not acknowledged is sent again in the next session, with
    /// the same number.
    Report {
        /// Position of this message in its incarnation, from 1.
        sequence: u64,
        /// The newest report on each pipeline that changed.
        reports: Vec<Report>,
    },
    /// News about the artifacts that the agent fetches. It is not acknowledged, and not repeated
    /// when it is lost.
    Fetched(Vec<FetchReport>),
    /// The agent is alive: its answer to each [`ServerToAgent::Heartbeat`]. So the heartbeats of a
    /// fleet arrive together, and a server wakes up for all of them at once instead of for each.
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
    /// Id from its data folder. Of two agents for one target the second is refused.
    pub agent: AgentId,
    /// Grows with each start of this agent, kept on its disk. Orders its reports across restarts.
    pub incarnation: u64,
    /// State version of the desired state that it follows.
    pub following: StateVersion,
    /// [`DesiredTarget::hash`] of that state; `None` when it follows none. A server that would send
    /// the same sends nothing.
    pub desired_hash: Option<Digest>,
    /// [`DesiredTarget::assigned_by`] of that state. A server sends it again where a rollout
    /// assigned the same releases anew, so that the agent's reports answer the new step.
    pub assigned_by: BTreeMap<PipelineName, AssignedBy>,
    /// [`ReportsHash`] of the newest report on every pipeline. A server that recorded the same
    /// needs none of them again.
    pub reports_hash: ReportsHash,
    /// Sequence number of the message with which a server that did not record the same has all of
    /// them. Its target counts as connected from then on at the earliest, so that no rollout judges
    /// it by older reports: see [`ReturningAgent`](crate::fleet::ReturningAgent).
    #[serde(default)]
    pub reports_sequence: u64,
}

/// Messages of a server to an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerToAgent {
    /// The first frame: the session is open.
    Welcome {
        /// Whether state has the reports of the agent's `reports_hash`. If not, the agent reports
        /// on every pipeline anew.
        reports_known: bool,
    },
    /// The desired state of the target. Sent when it differs from the one that the agent follows.
    Desired(DesiredTarget),
    /// The same, when some of it is as in the session's message before; in the first, as in the
    /// state of the hello's `desired_hash`.
    DesiredChange(Box<DesiredChange>),
    /// The artifacts to fetch, and from whom. An agent with a peer key gets this at the start of
    /// each session and whenever it changes, ahead of the desired state that needs it.
    Distribution(DistributionPlan),
    /// All reports up to this sequence number are applied.
    Acknowledged {
        /// Sequence number of the agent's own incarnation.
        sequence: u64,
    },
    /// Every gateway obeys routes that take the reports up to this sequence number into account,
    /// also after a restart. Instances that those reports no longer show as serving may drain. Sent
    /// only after [`ServerToAgent::Acknowledged`] for them.
    Routed {
        /// Sequence number of the agent's own incarnation.
        sequence: u64,
    },
    /// The open runs of tasks that are assigned to the target. Sent when they change.
    Tasks(Vec<AssignedTask>),
    /// The flags of one deployment of the target, as of `state_version`. Sent at the start of each
    /// session and whenever they change.
    Flags { state_version: StateVersion, values: Arc<FlagValues> },
    /// Somebody wants to read the output of services.
    ReadLogs(Box<LogRequest>),
    /// The server is alive and the desired state has not changed.
    Heartbeat,
    /// The server refuses this agent. Trying again without a change is of no use.
    Refused(Refusal),
    /// The server is overloaded or about to stop.
    Busy {
        /// Least time to wait before the next try, at any server.
        retry_after: Millis,
    },
}

/// Why a server refuses an agent or a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Another agent for this target is connected, or was less than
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
    /// It follows a later state than the cluster ever had: a backup was restored, or the cluster
    /// was founded anew, and an admin has to begin a new generation of it
    /// ([`BeginGeneration`](crate::command::ClusterAction::BeginGeneration)).
    AheadOfCluster { following: StateVersion, cluster: StateVersion },
    /// The rules reject its [`TargetInfo`].
    Rejected {
        /// Code of the [`Rejection`](crate::rejection::Rejection).
        code: String,
        /// Text of the rejection.
        reason: String,
    },
}

#[cfg(test)]
mod tests;

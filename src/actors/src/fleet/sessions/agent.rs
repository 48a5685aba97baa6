//! One agent's session: admits the agent, and sends it changes. `receiver` handles the agent's
//! reports, and the two halves do not wait for each other.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};

use futures::{SinkExt as _, StreamExt as _};
use tokio::time::timeout;

use super::{
    outbox::{End, Outbox, Pending},
    receiver::Receiver,
    shared::Shared,
    view::Projections,
};
use crate::{
    fleet::{
        disconnect_reason::DisconnectReason,
        machine_versions, restored_state,
        session_bounds::{check_text, check_version},
        survey,
    },
    history::Intervals,
    supervision::lease::Lease,
};
use swell_projections::{addresses::SentAddresses, flags::SentFlags};
use swell_records::{
    fleet::{
        FleetAction, TargetInfo,
        observation::{AssignedBy, ReportsHash},
        outdated::Machine,
    },
    rejection::Rejection,
};
use swell_rules::fleet::ReturningAgent;
use swell_values::{
    digest::Digest,
    ids::{AgentId, DeploymentId, TargetName},
    principal::{Principal, Role},
    subject::Subject,
    units::Millis,
};
use swell_wire::{
    clone::AssignedClone,
    data::AssignedVolume,
    desired::StateVersion,
    frames::{self, DesiredFrames},
    interfaces::{Link, Outgoing, Proposal, ProposeError, Proposer},
    protocol::{AgentHello, AgentToServer, Refusal, SILENCE_MAX, ServerToAgent, awaits_upgrade},
    task::messages::AssignedTask,
};

/// Maximum number of sessions that are being opened concurrently. Further ones wait.
pub(super) const OPENING_MAX: usize = 256;

/// Maximum time that an agent waits for admission, for example when a fleet reconnects to a
/// starting server. It is shorter than the agent's own timeout.
const OPENED_WITHIN: Duration = Duration::from_secs(20);
const _: () = assert!(OPENED_WITHIN.as_millis() < SILENCE_MAX.0 as u128);

/// Retry delay for an agent that this server cannot take now.
const BUSY_FOR: Millis = Millis::from_secs(3);

/// An open session.
struct Session<'s> {
    shared: &'s Shared,
    target: u32,
    /// The name that the agent joined with. A target may be renamed before its presence is
    /// recorded.
    name: TargetName,
    agent: AgentId,
    /// The protocol version of the agent.
    version: u16,
    number: u64,
    outbox: Arc<Outbox>,
    /// The state version that the agent follows, as far as this server knows.
    following: StateVersion,
    desired_hash: Option<Digest>,
    assigned_by: BTreeMap<DeploymentId, AssignedBy>,
    /// Hashes of the releases that the agent is known to have, as in `DesiredIdentity`. These are
    /// the releases that this session last sent, or found the agent to follow already.
    known: Vec<u64>,
    /// Whether this server is behind the agent's state version. If so, the session checks again at
    /// each heartbeat.
    is_behind: bool,
    /// Hash of the distribution plan that this session sent last.
    plan_hash: Option<u64>,
    /// The task runs that this session last sent.
    tasks: Vec<AssignedTask>,
    /// The volumes that this session last sent. None before the first time.
    volumes: Option<Vec<AssignedVolume>>,
    /// The clones that this session last sent.
    clones: Vec<AssignedClone>,
    flags: SentFlags,
    addresses: SentAddresses,
    /// The interval of the history for which the agent was last asked.
    usage_slot: u64,
}

/// The frames that bring an agent up to date, in the order in which it must get them.
#[derive(Default)]
struct Changes {
    /// What the desired state relies on.
    first: Vec<ServerToAgent>,
    desired: Option<DesiredFrames>,
    /// The tasks and the volumes, which rely on the desired state.
    last: Vec<ServerToAgent>,
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        self.shared.sessions.close(self.target, self.number);
        self.outbox.changes_seen();
    }
}

/// Serves an agent until its session ends.
///
/// Every idle session holds this future, so it must stay small. Each step is boxed, and takes
/// memory only while it runs.
pub(super) async fn serve(shared: &Shared, link: &mut Link<AgentToServer, ServerToAgent>) {
    let Some((mut session, receiver, returning)) = Box::pin(begin(shared, link)).await else {
        return;
    };
    let reason = tokio::select! {
        biased;
        reason = receiver.run(returning, &mut link.incoming) => reason,
        reason = session.send_changes(&mut link.outgoing) => reason,
    };
    tracing::info!(target = %session.name, ?reason, "agent disconnected");
}

/// Answers an agent's hello. Returns both halves of its session, unless the agent is refused or has
/// disconnected.
async fn begin<'s>(
    shared: &'s Shared,
    link: &mut Link<AgentToServer, ServerToAgent>,
) -> Option<(Session<'s>, Receiver<'s>, Option<ReturningAgent>)> {
    let first = timeout(SILENCE_MAX.as_duration(), link.incoming.next()).await;
    let Ok(Some(AgentToServer::Hello(hello))) = first else {
        tracing::warn!("session did not begin with a hello, closing it");
        return None;
    };
    let name = hello.info.name.clone();
    let incarnation = hello.incarnation;
    let (session, returning) = match open(shared, hello, link).await {
        Ok(opened) => opened,
        Err(answer) => {
            let is_ahead = matches!(answer, ServerToAgent::Refused(Refusal::AheadOfCluster { .. }));
            tracing::warn!(target = %name, ?answer, hint = is_ahead.then_some(restored_state::WAY_OUT), "agent refused");
            send(&mut link.outgoing, vec![answer]).await;
            return None;
        }
    };

    let reports_known = returning.is_none();
    if !send(&mut link.outgoing, vec![ServerToAgent::Welcome { reports_known }]).await {
        tracing::info!(target = %name, "agent left before it was let in");
        return None;
    }

    tracing::info!(target = %name, "agent connected");
    let receiver = Receiver::new(
        shared,
        session.target,
        Arc::clone(&session.outbox),
        session.agent.clone(),
        incarnation,
    );
    Some((session, receiver, returning))
}

/// Admits an agent. `Err` is the message to send if it is refused. If a [`ReturningAgent`] is
/// returned, the target does not count as connected yet.
async fn open<'s>(
    shared: &'s Shared,
    hello: AgentHello,
    link: &mut Link<AgentToServer, ServerToAgent>,
) -> Result<(Session<'s>, Option<ReturningAgent>), ServerToAgent> {
    let AgentHello {
        version,
        info,
        agent,
        following,
        desired_hash,
        assigned_by,
        reports_hash,
        reports_sequence,
        targets_hash,
        ..
    } = hello;

    check_version(version).map_err(|server| ServerToAgent::Refused(Refusal::Version { server }))?;
    check_text("id", &agent.0).map_err(ServerToAgent::Refused)?;
    // Under load, new agents are turned away so that connected ones are still served.
    let busy = ServerToAgent::Busy { retry_after: BUSY_FOR };
    let opening = async {
        Box::pin(until_current(shared)).await;
        shared.opening.acquire().await
    };
    let Ok(Ok(_opening)) = timeout(OPENED_WITHIN, opening).await else { return Err(busy) };

    // Check only after the wait: the server may have lost contact with the majority meanwhile, and
    // already sent the other agents away.
    if shared.reports.is_overloaded() || *shared.lease.borrow() == Lease::Expired {
        return Err(busy);
    }

    let is_behind = shared.view.read().assignments.state_version() < following;
    if is_behind
        && let Some(refusal) = Box::pin(restored_state::refusal(&shared.node, following)).await
    {
        return Err(ServerToAgent::Refused(refusal));
    }

    let name = info.name.clone();
    let address = info.address;
    let target = Box::pin(join(shared, info, &agent)).await?;
    let recorded = machine_versions::record(&shared.node, Machine::Target(target), version);
    Box::pin(recorded).await.map_err(|_| busy.clone())?;

    match Box::pin(survey::agent(&shared.node, target, &name, link)).await {
        Ok(index) => shared.view.shows(index).await,
        Err(error) => {
            tracing::warn!(target = %name, %error, "failed to survey an agent");
            return Err(busy);
        }
    }

    let outbox = Arc::new(Outbox::new(shared.sessions.now()));
    let reports_known = shared.view.read().observations.hash(target) == reports_hash;
    let awaited = if reports_hash == ReportsHash::default() { 0 } else { reports_sequence };
    let returning = (!reports_known).then(|| ReturningAgent::new(awaited));
    if returning.is_some() {
        outbox.await_reports(u64::MAX);
    }

    let opened = shared.sessions.open(target, agent.clone(), address, Arc::clone(&outbox));
    let number = opened.map_err(|by| ServerToAgent::Refused(Refusal::NameInUse { by }))?;
    outbox.desired_changed();
    let session = Session {
        shared,
        target,
        name,
        agent,
        version,
        number,
        outbox,
        following,
        desired_hash,
        assigned_by,
        known: Vec::new(),
        is_behind: false,
        plan_hash: None,
        tasks: Vec::new(),
        volumes: None,
        clones: Vec::new(),
        flags: SentFlags::new(),
        addresses: SentAddresses::new(targets_hash.unwrap_or_default()),
        usage_slot: 0,
    };
    Ok((session, returning))
}

/// Waits until the sessions' view is at least as new as the lease. A server that is still catching
/// up would send releases that were rolled back long ago.
async fn until_current(shared: &Shared) {
    let lease =
        shared.lease.clone().wait_for(|lease| *lease != Lease::Requested).await.map(|lease| *lease);
    if let Ok(Lease::Held { revision }) = lease {
        shared.view.shows(revision).await;
    }
}

/// Records the joining target unless state already has the same details, and returns the target's
/// number. Nothing is recorded for an agent that is refused.
async fn join(shared: &Shared, info: TargetInfo, agent: &AgentId) -> Result<u32, ServerToAgent> {
    let name = info.name.clone();
    let refused = |refusal| Err(ServerToAgent::Refused(refusal));
    let known = {
        let projections = shared.view.read();
        let mut others = projections.targets.sharing(info.address, info.ports, &name);
        // Only connected targets conflict. This agent may have inherited the address of one that is
        // gone.
        if let Some(other) =
            others.find(|other| projections.presence.connected().contains(other.index))
        {
            return refused(Refusal::AddressInUse { by: other.info.name.clone() });
        }
        projections.targets.named(&name).cloned()
    };

    if let Some(target) = known {
        let other = match shared.sessions.other_agent(target.index, agent) {
            None => {
                shared.others.other_agent(shared.others.mesh.servers(), target.index, agent).await
            }
            here => here,
        };
        if let Some(by) = other {
            return refused(Refusal::NameInUse { by });
        }
        if target.claimed_info() == info && !target.is_displaced {
            return Ok(target.index);
        }
    }

    let principal = Principal::new(Role::Agent, name.as_str());
    match shared.node.propose(Proposal::new(FleetAction::Join { info }, principal)).await {
        Ok(outcome) => shared.view.shows(outcome.last_event.index).await,
        Err(ProposeError::Rejected(Rejection::AddressInUse {
            holder: Subject::Target(by),
            ..
        })) => {
            return refused(Refusal::AddressInUse { by });
        }
        Err(ProposeError::Rejected(
            rejection @ (Rejection::TargetRemoved(_) | Rejection::RemovedBeforeRestore(_)),
        )) => {
            // The reason has the way back, because older agents know none for this code.
            let reason = format!("{rejection}; let it join again with `swell fleet admit {name}`");
            return refused(Refusal::Rejected { code: rejection.code().to_owned(), reason });
        }
        Err(ProposeError::Rejected(rejection)) if !rejection.retryable() => {
            return refused(Refusal::Rejected {
                code: rejection.code().to_owned(),
                reason: rejection.to_string(),
            });
        }
        Err(error) => {
            tracing::warn!(target = %name, %error, "failed to record an agent that joins");
            return Err(ServerToAgent::Busy { retry_after: BUSY_FOR });
        }
    }
    let index = shared.view.read().targets.named(&name).map(|target| target.index);
    index.ok_or(ServerToAgent::Busy { retry_after: BUSY_FOR })
}

impl Session<'_> {
    /// Sends the contents of the outbox until the session ends. Returns the reason why it ended.
    async fn send_changes(&mut self, outgoing: &mut Outgoing<ServerToAgent>) -> DisconnectReason {
        loop {
            let pending = self.outbox.take().await;
            if let Err(reason) = Box::pin(self.send_pending(pending, outgoing)).await {
                return reason;
            }
        }
    }

    /// Sends the pending messages. An error ends the session.
    async fn send_pending(
        &mut self,
        pending: Pending,
        outgoing: &mut Outgoing<ServerToAgent>,
    ) -> Result<(), DisconnectReason> {
        let Pending { desired, acknowledged, routed, heartbeat, logs, processes, end } = pending;
        let looks = desired || heartbeat && self.is_behind;
        if looks && !self.is_of_target() {
            return Err(DisconnectReason::TargetGone);
        }

        let mut changes = if looks { self.changes() } else { Changes::default() };
        if heartbeat {
            let shared = self.shared;
            changes.first.extend(self.changed_addresses(&shared.view.read()));
        }
        self.outbox.changes_seen();
        // Check again. When the agent connected, it may have been impossible to tell whether this
        // server merely lags.
        if heartbeat
            && self.is_behind
            && let Some(refusal) =
                Box::pin(restored_state::refusal(&self.shared.node, self.following)).await
        {
            send(outgoing, vec![ServerToAgent::Refused(refusal)]).await;
            return Err(DisconnectReason::AheadOfCluster);
        }

        if heartbeat
            && let Some(servers) = self.preceding_servers()
            && let Some(by) =
                Box::pin(self.shared.others.other_agent(servers, self.target, &self.agent)).await
        {
            send(outgoing, vec![ServerToAgent::Refused(Refusal::NameInUse { by })]).await;
            return Err(DisconnectReason::NameInUse);
        }

        let acknowledged = acknowledged.map(|sequence| ServerToAgent::Acknowledged { sequence });
        let routed = routed.map(|sequence| ServerToAgent::Routed { sequence });
        let usage = if heartbeat { self.usage_query() } else { None };
        let heartbeat = heartbeat.then_some(ServerToAgent::Heartbeat);
        let logs = logs.into_iter().map(Box::new).map(ServerToAgent::ReadLogs);
        let processes = processes.into_iter().map(Box::new).map(ServerToAgent::ReadProcesses);
        let first = Vec::from_iter(acknowledged.into_iter().chain(routed).chain(changes.first));
        let last = changes.last.into_iter().chain(heartbeat).chain(usage);
        let last = Vec::from_iter(last.chain(logs).chain(processes));
        let frames = first.into_iter().chain(changes.desired.into_iter().flatten()).chain(last);

        if !send(outgoing, frames).await {
            return Err(DisconnectReason::NotReading);
        }
        let (last, reason) = match end {
            None => return Ok(()),
            Some(End::Replaced) => return Err(DisconnectReason::Replaced),
            Some(End::Silent) => return Err(DisconnectReason::Silent),
            Some(End::Busy { retry_after }) => {
                (ServerToAgent::Busy { retry_after }, DisconnectReason::SentAway)
            }
            Some(End::Refused(refusal)) => {
                (ServerToAgent::Refused(refusal), DisconnectReason::ReportsRejected)
            }
        };
        send(outgoing, vec![last]).await;
        Err(reason)
    }

    /// The request for the agent's usage, once in each interval of the history.
    fn usage_query(&mut self) -> Option<ServerToAgent> {
        let query = Intervals::current().usage_query(self.shared.node.now());
        let is_due = std::mem::replace(&mut self.usage_slot, query.slot) != query.slot;
        is_due.then_some(ServerToAgent::ReadUsage(query))
    }

    /// Returns the servers with lower ids that also have this target connected, if any. Two agents
    /// may have been admitted by two servers simultaneously, or during a partition. The one on the
    /// server with the lower id stays.
    fn preceding_servers(&self) -> Option<Vec<u64>> {
        let projections = self.shared.view.read();
        let preceding = projections.presence.by_server().range(..self.shared.server);
        let servers: Vec<u64> = preceding
            .filter(|(_, targets)| targets.contains(self.target))
            .map(|(server, _)| *server)
            .collect();
        (!servers.is_empty()).then_some(servers)
    }

    /// Whether the agent still serves the target that it joined as. If not, it must join again, and
    /// may be refused.
    fn is_of_target(&self) -> bool {
        let projections = self.shared.view.read();
        projections
            .targets
            .get(self.target)
            .is_some_and(|target| !target.is_displaced && target.info.name == self.name)
    }

    /// The distribution plan, the flags, the desired state, the tasks and the volumes, each if it
    /// has changed. All are read at one log index.
    fn changes(&mut self) -> Changes {
        let projections = self.shared.view.read();
        let desired = self.changed_desired(&projections);
        let addresses = self.changed_addresses(&projections);
        // Send no plan while this server is behind, because it could name neighbors that have since
        // been revoked.
        let plan = if self.is_behind { None } else { projections.distribution_plan(self.target) };
        let plan = plan.filter(|plan| {
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(plan);
            self.plan_hash.replace(hash) != Some(hash)
        });
        let state_version = projections.assignments.state_version();
        let flags = projections
            .flags
            .unsent(self.target, &mut self.flags)
            .into_iter()
            .map(|values| ServerToAgent::Flags { state_version, values });
        let tasks = projections.tasks.of(self.target);
        let tasks = (std::mem::replace(&mut self.tasks, tasks.clone()) != tasks)
            .then_some(ServerToAgent::Tasks(tasks));
        let plan = plan.map(ServerToAgent::Distribution);
        let volumes = self.changed_volumes(&projections);
        let last =
            tasks.into_iter().chain(volumes).chain(self.changed_clones(&projections)).collect();
        Changes { first: plan.into_iter().chain(flags).chain(addresses).collect(), desired, last }
    }

    /// Returns the agent's volumes if they have changed. They are sent once even if there are none,
    /// so that it ends the work of an earlier session. A server that is behind sends nothing,
    /// because the agent would discard what it has staged for a transfer that is still open.
    fn changed_volumes(&mut self, projections: &Projections) -> Option<ServerToAgent> {
        if self.is_behind || awaits_upgrade(self.version) {
            return None;
        }
        let volumes = projections.volumes.of(self.target);
        let before = self.volumes.replace(volumes.clone());
        (before != self.volumes).then_some(ServerToAgent::Volumes(volumes))
    }

    /// Returns the agent's clones if they have changed. An agent finds out by itself that a clone
    /// of an earlier session has ended.
    fn changed_clones(&mut self, projections: &Projections) -> Option<ServerToAgent> {
        if awaits_upgrade(self.version) {
            return None;
        }
        let clones = projections.clones.of(self.target);
        let before = std::mem::replace(&mut self.clones, clones.clone());
        (before != clones).then_some(ServerToAgent::Clones(clones))
    }

    /// Returns the names and addresses that the agent lacks, unless this server is behind it.
    fn changed_addresses(&mut self, projections: &Projections) -> Vec<ServerToAgent> {
        if self.is_behind {
            return Vec::new();
        }
        let Projections { addresses, assignments, .. } = projections;
        let update = addresses.unsent(self.target, assignments, &mut self.addresses);
        update.map(frames::of_addresses).unwrap_or_default()
    }

    /// Returns the desired state if the agent does not follow it yet, unless this server is behind
    /// the agent.
    ///
    /// The desired state is also sent if the target already runs it but a rollout has assigned it
    /// again. The agent's earlier reports do not answer that new assignment.
    fn changed_desired(&mut self, projections: &Projections) -> Option<DesiredFrames> {
        let assigned = projections.assignments.of(self.target)?;
        let identity = assigned.identity();
        self.is_behind = projections.assignments.state_version() < self.following;
        // Only current steps are compared, because a step whose rollout has ended needs no answer.
        let is_answered = assigned
            .assigned_by
            .iter()
            .all(|(deployment, step)| self.assigned_by.get(deployment) == Some(step));
        let is_followed = self.desired_hash == Some(identity.hash);
        if is_followed {
            // The agent has these releases even if an earlier session sent them.
            self.known.clone_from(&identity.releases);
        }

        // An agent must learn of a restore even if nothing changes, so that it refuses former
        // servers.
        let is_restored =
            (1..projections.assignments.state_version().cluster).contains(&self.following.cluster);
        if self.is_behind || is_followed && is_answered && !is_restored {
            return None;
        }

        let mut delivery = assigned.since(&identity, &self.known);
        if !delivery.suits(self.version) {
            delivery = assigned.since(&identity, &[]);
        }
        self.desired_hash = Some(identity.hash);
        self.assigned_by = assigned.assigned_by;
        self.known = identity.releases;
        self.following = delivery.change.desired.state_version;
        Some(delivery.frames(self.version))
    }
}

/// Sends the frames, and returns whether the agent accepted each of them in time. Small frames
/// share one flush. A large one is written before the next is built.
async fn send(
    outgoing: &mut Outgoing<ServerToAgent>,
    frames: impl IntoIterator<Item = ServerToAgent>,
) -> bool {
    let within = SILENCE_MAX.as_duration();
    for frame in frames {
        if !matches!(timeout(within, outgoing.feed(frame)).await, Ok(Ok(()))) {
            return false;
        }
    }
    matches!(timeout(within, outgoing.flush()).await, Ok(Ok(())))
}

//! The leader's tasks for servers: making Raft's membership match state, and comparing the servers'
//! hash chains of events.

use std::{collections::BTreeSet, time::Duration};

use crate::reconcile::{
    leader_context::LeaderContext,
    periodic::PeriodicTask,
    reconciler::{ReconcileError, Reconciler, Requeue},
};
use swell_raft::{Members, MembersChange, MembersError};
use swell_records::{
    cluster::Cluster,
    server::{ServerAction, Servers},
};
use swell_rules::control_plane::server::{
    decide::{MembershipStep, RaftMembers, needs_health, next_step},
    health::diverged,
};
use swell_values::event_seq::EventSeq;

/// Polling interval. Polling is needed because no change of state signals that a learner has caught
/// up.
const FOLLOW_EVERY: Duration = Duration::from_millis(200);
const RETRY_AFTER: Duration = Duration::from_secs(1);
const COMPARE_EVERY: Duration = Duration::from_secs(5);

/// Takes the steps that `rules::control_plane::server::decide` returns.
pub(crate) struct MembershipReconciler;

impl Reconciler for MembershipReconciler {
    const NAME: &'static str = "membership";

    async fn reconcile(&mut self, context: &LeaderContext) -> Result<Requeue, ReconcileError> {
        let node = &context.node;
        let servers = Servers::load(&node.view())?;
        let is_changing = needs_health(&servers, node.id());
        let healthy = if is_changing { node.survey().await?.healthy() } else { BTreeSet::new() };
        if next_step(&servers, &as_model(&node.local_members(), node.id()), &healthy).is_none() {
            return Ok(if is_changing { Requeue::After(FOLLOW_EVERY) } else { Requeue::OnChange });
        }

        // Read the latest state again: a step must be based on committed state, and the survey may
        // have taken seconds.
        let servers = Servers::load(&node.linearizable_view().await?)?;
        if let Err(error) = take_step(context, &servers, &healthy).await {
            tracing::warn!(%error, "failed to change the members, retrying");
            return Ok(Requeue::After(RETRY_AFTER));
        }
        Ok(Requeue::After(Duration::ZERO))
    }
}

async fn take_step(
    context: &LeaderContext,
    servers: &Servers,
    healthy: &BTreeSet<u64>,
) -> Result<(), MembersError> {
    let node = &context.node;
    let members = node.members().await?;
    if members.term != context.epoch.0 {
        return Err(MembersError::Changed);
    }

    let Some(step) = next_step(servers, &as_model(&members, node.id()), healthy) else {
        return Ok(());
    };
    tracing::info!(?step, "changing the members");

    let change = match step {
        MembershipStep::AddLearner { server, address } => {
            MembersChange::AddLearner { server, address }
        }
        MembershipStep::SetAddress { server, address } => {
            MembersChange::SetAddress { server, address }
        }
        MembershipStep::Promote(server) => MembersChange::Promote(server),
        MembershipStep::Remove(server) => MembersChange::Remove(server),
        MembershipStep::TransferLeadership(server) => {
            return node.transfer_leadership(server).await;
        }
        MembershipStep::Record(action) => {
            return context
                .propose(MembershipReconciler::NAME, action)
                .await
                .map(drop)
                .map_err(MembersError::Unavailable);
        }
    };

    let point = if matches!(change, MembersChange::Promote(_)) {
        "membership::promoted"
    } else {
        "membership::changed"
    };
    node.change_members(members.version, change).await?;
    swell_system::crash::point(point);
    Ok(())
}

fn as_model(members: &Members, leader: u64) -> RaftMembers {
    RaftMembers {
        leader,
        addresses: members
            .servers
            .iter()
            .map(|(id, member)| (*id, member.address.clone()))
            .collect(),
        voters: members
            .servers
            .iter()
            .filter(|(_, member)| member.is_voter)
            .map(|(id, _)| *id)
            .collect(),
    }
}

/// Finds servers that derived different events from the same log.
#[derive(Default)]
pub(crate) struct ChainsTask {
    /// The newest event at the previous run. Followers have applied it by now.
    settled: Option<EventSeq>,
}

impl PeriodicTask for ChainsTask {
    const NAME: &'static str = "chains";
    const FIRST_AFTER: Duration = Duration::ZERO;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let node = &context.node;
        let servers = Servers::load(&node.view())?;
        let newest = Cluster::load(&node.view())?.last_event;
        let at = self.settled.replace(newest).unwrap_or(newest);
        let heads = node.chain_heads(&servers, at).await;
        let is_trusted =
            |server: &u64| servers.members.get(server).is_some_and(|member| !member.has_diverged);
        if heads
            .iter()
            .filter(|(server, _)| is_trusted(server))
            .map(|(_, head)| head)
            .collect::<BTreeSet<_>>()
            .len()
            > 1
        {
            tracing::error!(%at, ?heads, "servers have different chains of events");
        }

        for server in diverged(&heads, servers.members.len(), node.id()) {
            if is_trusted(&server) {
                context.propose(Self::NAME, ServerAction::RecordDivergence { server, at }).await?;
            }
        }
        Ok(COMPARE_EVERY)
    }
}

//! The receiving half of an agent's session. It passes reports on to be recorded, and detects when
//! a returning agent has reported enough to count as connected. It sends nothing.

use std::sync::Arc;

use futures::{StreamExt as _, stream::BoxStream};
use tokio::sync::Semaphore;

use super::{outbox::Outbox, shared::Shared};
use crate::{
    fleet::{disconnect_reason::DisconnectReason, session_bounds::bound_reports},
    history::Intervals,
    supervision::supervise::blocking,
};
use swell_records::fleet::observation::{Report, ReportOrigin};
use swell_rules::fleet::ReturningAgent;
use swell_values::{ids::AgentId, service::ServiceKey};
use swell_wire::{
    history::{MEASURED_SERVICES_MAX, Usage},
    protocol::AgentToServer,
};

/// Maximum number of an agent's messages that are not applied yet. At this limit, the session stops
/// reading from the agent.
const CREDITS: u32 = 4;

/// Maximum number of returning agents whose reports are read from state concurrently. Each read
/// occupies a thread.
pub(super) const READING_MAX: usize = 4;

/// Receives the messages of one agent.
pub(super) struct Receiver<'s> {
    shared: &'s Shared,
    target: u32,
    outbox: Arc<Outbox>,
    agent: AgentId,
    incarnation: u64,
    /// A credit is returned when its message is applied or dropped.
    credits: Arc<Semaphore>,
}

impl<'s> Receiver<'s> {
    pub fn new(
        shared: &'s Shared,
        target: u32,
        outbox: Arc<Outbox>,
        agent: AgentId,
        incarnation: u64,
    ) -> Self {
        Self {
            shared,
            target,
            outbox,
            agent,
            incarnation,
            credits: Arc::new(Semaphore::new(CREDITS as usize)),
        }
    }

    /// Runs until the agent disconnects or violates the protocol. Returns the reason why it ended.
    pub async fn run(
        &self,
        mut returning: Option<ReturningAgent>,
        incoming: &mut BoxStream<'static, AgentToServer>,
    ) -> DisconnectReason {
        let Self { shared, target, outbox, .. } = self;
        let mut usage_slot = 0;
        loop {
            // Check after heartbeats too, because a deployment that the agent has not reported on
            // may no longer be assigned to its target.
            let sufficient = returning.as_ref().and_then(|agent| {
                agent.sufficient(&shared.view.read().assignments.deployments(*target))
            });
            if let Some(sequence) = sufficient
                && let Some(returning) = returning.take()
                && self
                    .holding_back(Box::pin(self.count_as_returned(returning, sequence)))
                    .await
                    .is_none()
            {
                return DisconnectReason::ServerStopping;
            }

            let Some(message) = incoming.next().await else {
                return DisconnectReason::ConnectionClosed;
            };
            outbox.frame_received(shared.sessions.now());

            let (sequence, mut reports) = match message {
                AgentToServer::Heartbeat
                | AgentToServer::Inventory(_)
                | AgentToServer::InventoryPart(_) => continue,
                AgentToServer::DiskFull(is_full) => {
                    shared.sessions.set_disk_full(*target, is_full);
                    continue;
                }
                AgentToServer::OutputDropped(bytes) => {
                    shared.sessions.add_dropped_output(bytes);
                    continue;
                }
                AgentToServer::Fetched(reports) => {
                    shared.others.fetches.record(*target, reports, &shared.view.read());
                    continue;
                }
                AgentToServer::Processes { rollout, report } => {
                    shared.others.processes.record(rollout, *target, report);
                    continue;
                }
                AgentToServer::Usage(services) => {
                    self.record_usage(services, &mut usage_slot);
                    continue;
                }
                AgentToServer::Hello(_) => return DisconnectReason::SecondHello,
                AgentToServer::Report { sequence, reports } => (sequence, reports),
            };

            {
                let projections = shared.view.read();
                bound_reports(&mut reports, *target, &projections.observations, || {
                    projections.assignments.deployments(*target)
                });
            }
            if let Some(returning) = &mut returning {
                returning.report(sequence, &reports);
            }
            if self.holding_back(Box::pin(self.hand_over(sequence, reports))).await.is_none() {
                return DisconnectReason::ServerStopping;
            }
        }
    }

    /// Counts the usage of the services that the target should run, once in each interval.
    /// `last_slot` is the interval that was counted last.
    fn record_usage(&self, mut services: Vec<(ServiceKey, Usage)>, last_slot: &mut u64) {
        let slot = Intervals::current().usage_query(self.shared.node.now()).slot;
        if std::mem::replace(last_slot, slot) == slot {
            return;
        }

        services.truncate(MEASURED_SERVICES_MAX);
        let projections = self.shared.view.read();
        services.retain(|(service, _)| projections.assignments.runs(self.target, service));
        drop(projections);
        self.shared.history.usage.add_usage(slot, services.into_iter().collect());
    }

    /// Waits for `work` without reading from the agent. The agent's silence does not count during
    /// that time.
    async fn holding_back<T>(&self, work: impl Future<Output = T>) -> T {
        self.outbox.hold_back(true);
        let done = work.await;
        self.outbox.frame_received(self.shared.sessions.now());
        self.outbox.hold_back(false);
        done
    }

    /// Lets the target count as connected once the messages up to `sequence` and its
    /// [`ReturningAgent::missing_reports`] are applied. Returns `None` if the server is stopping.
    async fn count_as_returned(&self, returning: ReturningAgent, sequence: u64) -> Option<()> {
        let missing = self.missing_reports(returning).await?;
        if !missing.is_empty() {
            self.hand_over(sequence, missing).await?;
            // Once all credits are back, the missing reports are applied. Until then, gateways
            // would route by the outdated reports that they replace.
            drop(self.credits.acquire_many(CREDITS).await.ok()?);
        }
        self.outbox.await_reports(sequence);
        Some(())
    }

    async fn missing_reports(&self, returning: ReturningAgent) -> Option<Vec<Report>> {
        let target = self.target;
        // Avoid reading state for most agents, because a whole fleet may reconnect at once.
        if !self.shared.view.read().observations.runs_others(target, returning.reported()) {
            return Some(Vec::new());
        }

        let permit = Arc::clone(&self.shared.reading).acquire_owned().await.ok()?;
        let view = self.shared.node.view();
        let agent = self.agent.clone();
        let read = move || {
            // The thread holds the permit, because it keeps running if the session ends.
            let _permit = permit;
            returning.missing_reports(&view, target, &agent)
        };
        let missing = blocking(read).await?;
        Some(
            missing
                .inspect_err(|error| tracing::warn!(target, %error, "failed to read the reports of a target"))
                .unwrap_or_default(),
        )
    }

    /// Passes a message on once the agent has a credit for it. Returns `None` if the server is
    /// stopping.
    async fn hand_over(&self, sequence: u64, reports: Vec<Report>) -> Option<()> {
        let credit = Arc::clone(&self.credits).acquire_owned().await.ok()?;
        let origin =
            ReportOrigin { agent: self.agent.clone(), incarnation: self.incarnation, sequence };
        self.shared
            .reports
            .send(self.target, origin, reports, &self.outbox, credit)
            .await
            .then_some(())
    }
}

//! The projections of state that sessions read. One task updates them from the change feed, and
//! notifies the sessions whose desired state may have changed.

use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::watch;

use super::table::SessionTable;
use crate::supervision::supervise::blocking;
use swell_projections::{
    addresses::Addresses,
    assignments::Assignments,
    distribution::{Distribution, Fleet},
    flags::Flags,
    observations::Observations,
    presence::Presence,
    targets::Targets,
    tasks::Tasks,
    volumes::{Clones, Volumes},
};
use swell_raft::{FeedItem, Node, View};
use swell_records::{change::AppliedBatch, tables::TablesError};
use swell_wire::distribution::DistributionPlan;

/// The projections that sessions read, as of one log index.
#[derive(Default)]
pub(super) struct Projections {
    pub targets: Targets,
    pub assignments: Assignments,
    pub observations: Observations,
    pub presence: Presence,
    pub distribution: Distribution,
    pub tasks: Tasks,
    pub volumes: Volumes,
    pub clones: Clones,
    pub flags: Flags,
    pub addresses: Addresses,
}

impl Projections {
    fn from_view(view: &View) -> Result<Self, TablesError> {
        let targets = Targets::from_tables(view)?;
        let assignments = Assignments::from_tables(view, view.applied())?;
        let presence = Presence::from_tables(view)?;
        let fleet =
            Fleet { targets: &targets, assignments: &assignments, connected: presence.connected() };
        let distribution = Distribution::from_tables(view, fleet)?;
        Ok(Self {
            targets,
            assignments,
            observations: Observations::from_tables(view)?,
            presence,
            distribution,
            tasks: Tasks::from_tables(view)?,
            volumes: Volumes::from_tables(view)?,
            clones: Clones::from_tables(view)?,
            flags: Flags::from_tables(view)?,
            addresses: Addresses::from_tables(view)?,
        })
    }

    /// The plan of `target`. None if its agent takes no part in distribution.
    pub fn distribution_plan(&self, target: u32) -> Option<DistributionPlan> {
        let Self { targets, assignments, presence, .. } = self;
        self.distribution
            .plan(target, Fleet { targets, assignments, connected: presence.connected() })
    }
}

/// The present projections, shared by all sessions.
pub(super) struct FleetView {
    projections: RwLock<Projections>,
    /// Log index of the projections; 0 before they are built.
    applied: watch::Sender<u64>,
}

impl FleetView {
    pub fn new() -> Self {
        Self { projections: RwLock::default(), applied: watch::channel(0).0 }
    }

    pub fn read(&self) -> RwLockReadGuard<'_, Projections> {
        self.projections.read()
    }

    /// Waits until the projections include everything up to the log index `index`.
    pub async fn shows(&self, index: u64) {
        // This cannot fail, because `self` owns the sender.
        self.applied.subscribe().wait_for(|applied| *applied >= index.max(1)).await.ok();
    }

    /// Keeps the projections up to date until the node stops.
    pub async fn follow(&self, node: Node, sessions: Arc<SessionTable>) -> Result<(), TablesError> {
        let mut feed = node.changes();
        while let Some(item) = feed.next().await {
            swell_system::crash::panic_point("fleet");
            let index = match item {
                FeedItem::StartOver(view) => {
                    let index = view.applied();
                    let Some(built) = blocking(move || Projections::from_view(&view)).await else {
                        return Ok(());
                    };
                    let former = std::mem::replace(&mut *self.projections.write(), built?);
                    // Drop the old projections on a blocking thread, because that takes long for a
                    // large fleet.
                    tokio::task::spawn_blocking(move || drop(former));
                    sessions.for_each(|outbox| outbox.desired_changed());
                    index
                }
                FeedItem::Applied(batch) => {
                    self.update(&batch, &node, &sessions)?;
                    batch.index
                }
            };
            self.applied.send_replace(index.max(1));
        }
        Ok(())
    }

    fn update(
        &self,
        batch: &AppliedBatch,
        node: &Node,
        sessions: &SessionTable,
    ) -> Result<(), TablesError> {
        let (assigned, planned) = {
            let mut projections = self.projections.write();
            let Projections {
                targets,
                assignments,
                observations,
                presence,
                distribution,
                tasks,
                volumes,
                clones,
                flags,
                addresses,
            } = &mut *projections;

            targets.update(batch);
            observations.update(batch);
            let moved = presence.update(batch);
            let state = node.view();
            let assigned = assignments.update(batch, &state)?;
            let fleet = Fleet { targets, assignments, connected: presence.connected() };
            (
                assigned,
                distribution.update(batch, moved, &state, fleet)?
                    | tasks.update(batch)
                    | volumes.update(batch)
                    | clones.update(batch)
                    | flags.update(batch, &state)?
                    | addresses.update(batch, &state, assignments)?,
            )
        };

        // In this order, so that an abort reaches the canary before the whole fleet learns that it
        // can stop fetching.
        sessions.desired_changed(&assigned);
        sessions.plan_changed(&(planned - assigned));
        Ok(())
    }
}

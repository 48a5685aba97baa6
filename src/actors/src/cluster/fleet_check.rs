//! The leader's check of the fleet, which runs every second. It has four jobs:
//!
//! - It marks the agents of unresponsive servers as disconnected.
//! - It declares targets lost that have been disconnected for too long.
//! - It records which gateways are disconnected, and which are lost.
//! - It confirms a clock that is steadily ahead of the cluster's time.
//!
//! The check runs in its own task, so that no actor waits for its proposals.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use roaring::RoaringBitmap;

use crate::{
    fleet::sessions::Sessions,
    reconcile::leader_context::LeaderContext,
    supervision::{awake_clock, supervise::blocking},
};
use swell_records::{
    cluster::Cluster,
    command::ClusterAction,
    fleet::{FleetAction, existing_of},
    tables::{ReadTables, TablesError},
};

/// Interval between checks. Each check reads `awake_clock`, which counts at most 5 seconds between
/// two readings. A longer interval would slow that clock, so targets would be declared lost too
/// late, and rollouts would be watched for too long.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Interval at which the leader proposes to adopt its clock while that clock is ahead of the
/// cluster's time.
const CONFIRM_EVERY: Duration = Duration::from_secs(60);

/// Time after which the agents of an unresponsive server no longer count as connected to it. Their
/// own grace period begins then.
const SERVER_GRACE: Duration = Duration::from_secs(10);

/// Checks the fleet and the clock in an endless loop.
pub(crate) async fn run(context: Arc<LeaderContext>, server: u64, sessions: Sessions) {
    // Until the projections are built, no target is known to be connected.
    context.wait_until_applied(1).await;
    let mut check = FleetCheck {
        context,
        server,
        sessions,
        silent: SilentServers::default(),
        removed: RoaringBitmap::new(),
        time_asked: None,
    };

    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if let Err(error) = check.check().await {
            tracing::warn!(%error, "failed to check lost targets and the clock, trying again");
        }
    }
}

struct FleetCheck {
    context: Arc<LeaderContext>,
    server: u64,
    sessions: Sessions,
    silent: SilentServers,
    /// Numbers of removed targets. A number is never reused.
    removed: RoaringBitmap,
    time_asked: Option<Instant>,
}

impl FleetCheck {
    async fn check(&mut self) -> Result<(), TablesError> {
        self.clear_silent_servers().await;
        self.declare_lost().await?;
        self.record_gateways().await?;
        self.confirm_time().await
    }

    /// Marks the targets of dead, partitioned or removed servers as disconnected. A server that
    /// returns records its targets again.
    async fn clear_silent_servers(&mut self) {
        let mut recorded = self.context.projections().presence.by_server().clone();
        let answering = self.sessions.answering_servers();
        recorded.retain(|server, _| *server != self.server && !answering.contains(server));
        let overdue = self.silent.overdue(recorded.keys().copied(), awake_clock::now());
        recorded.retain(|server, _| overdue.contains(server));
        for (server, disconnected) in recorded {
            let action = FleetAction::RecordPresence {
                server,
                connected: RoaringBitmap::new(),
                disconnected,
            };
            match self.context.propose("leader", action).await {
                Ok(_) => tracing::warn!(
                    server,
                    "server is silent, its agents no longer count as connected to it"
                ),
                Err(error) => {
                    tracing::warn!(server, %error, "failed to disconnect the agents of a silent server, trying again")
                }
            }
        }
    }

    async fn record_gateways(&self) -> Result<(), TablesError> {
        let sessions = self.sessions.clone();
        let changes = blocking(move || sessions.gateway_changes()).await.transpose()?;
        for action in changes.unwrap_or_default() {
            if let Err(error) = self.context.propose("leader", action).await {
                tracing::warn!(%error, "failed to record the presence of gateways, trying again");
            }
        }
        Ok(())
    }

    /// Declares targets lost that have been disconnected for longer than the grace period. A
    /// failure is retried at the next check.
    async fn declare_lost(&mut self) -> Result<(), TablesError> {
        let context = Arc::clone(&self.context);
        let removed = self.removed.clone();
        let Some(gone) = blocking(move || gone_targets(&context, removed)).await else {
            return Ok(());
        };
        let (targets, removed) = gone?;
        self.removed = removed;
        if targets.is_empty() {
            return Ok(());
        }

        let count = targets.len();
        match self.context.propose("leader", FleetAction::DeclareLost { targets }).await {
            Ok(_) => tracing::info!(count, "targets declared lost"),
            Err(error) => {
                tracing::warn!(count, %error, "failed to declare targets lost, trying again")
            }
        }
        Ok(())
    }

    /// Confirms the wall clock once it has been ahead of the cluster's time by a constant offset
    /// for long enough. Logs a warning until then.
    async fn confirm_time(&mut self) -> Result<(), TablesError> {
        let cluster = Cluster::load(&self.context.node.view())?;
        if cluster.clock.disagreement.is_none()
            || self.time_asked.is_some_and(|asked| asked.elapsed() < CONFIRM_EVERY)
        {
            return Ok(());
        }

        self.time_asked = Some(Instant::now());
        match self.context.propose("leader", ClusterAction::ConfirmTime).await {
            Ok(_) => tracing::warn!("this server's clock was ahead steadily, adopting it"),
            Err(error) => tracing::warn!(
                %error,
                hint = "that is as it should be after all servers were down; otherwise check the clock",
                "this server's clock is ahead of the cluster's time, which catches up"
            ),
        }
        Ok(())
    }
}

/// The time by this leader's [`awake_clock`] since which each server has been unresponsive.
#[derive(Default)]
struct SilentServers(BTreeMap<u64, Duration>);

impl SilentServers {
    /// Returns the servers in `silent` whose grace period is over, and restarts that period for
    /// them.
    fn overdue(&mut self, silent: impl IntoIterator<Item = u64>, now: Duration) -> BTreeSet<u64> {
        let since =
            silent.into_iter().map(|server| (server, self.0.get(&server).copied().unwrap_or(now)));
        let (overdue, waiting): (BTreeMap<_, _>, _) =
            since.partition(|(_, since)| now.saturating_sub(*since) >= SERVER_GRACE);
        self.0 = waiting;
        overdue.into_keys().collect()
    }
}

/// Returns the targets that have been disconnected for longer than the grace period and are not
/// declared lost yet. Also returns the updated set of `removed` targets. Blocking.
fn gone_targets(
    context: &LeaderContext,
    removed: RoaringBitmap,
) -> Result<(RoaringBitmap, RoaringBitmap), TablesError> {
    let view = context.node.view();
    let cluster = Cluster::load(&view)?;
    let mut known = RoaringBitmap::new();
    known.insert_range(0..cluster.next_target);
    let gone =
        context.absence_clock.gone(&(known - &removed), context.projections().presence.lost());
    without_removed(&view, gone, removed)
}

/// Returns `targets` without the removed ones, and the updated set of `removed` targets. A removed
/// number is looked up only once, because it is never reused. Reads one record per chunk of
/// targets.
fn without_removed<T: ReadTables>(
    tables: &T,
    targets: RoaringBitmap,
    removed: RoaringBitmap,
) -> Result<(RoaringBitmap, RoaringBitmap), TablesError> {
    let targets = targets - &removed;
    let existing = existing_of(tables, &targets)?;
    Ok((existing.clone(), removed | (targets - existing)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_rules::testing::{CountedReads, FILE, World};
    use swell_values::testing::name;

    #[test]
    fn removed_target_is_looked_for_once() {
        let (mut world, _) = World::with_fleet(3, FILE);
        let with_all = world.tables.clone();
        world.connect(1, &RoaringBitmap::from([0, 2]));
        world.ok(FleetAction::Cordon { name: name("web-1"), why: "sold".into() });
        world.ok(FleetAction::Remove { name: name("web-1") });
        let gone = RoaringBitmap::from([0, 1]);
        let (targets, removed) =
            without_removed(&world.tables, gone.clone(), RoaringBitmap::new()).unwrap();
        assert_eq!((&targets, &removed), (&RoaringBitmap::from([0]), &RoaringBitmap::from([1])));
        // The target exists in these tables, so another lookup would have found it.
        assert_eq!(without_removed(&with_all, gone, removed).unwrap().0, targets);
    }

    #[test]
    fn targets_that_are_gone_are_looked_for_by_chunk() {
        let (world, _) = World::with_fleet(50, FILE);
        let tables = CountedReads::new(&world.tables);
        let gone = (0..50).collect::<RoaringBitmap>();
        assert_eq!(
            without_removed(&tables, gone.clone(), RoaringBitmap::new()).unwrap(),
            (gone, RoaringBitmap::new())
        );
        assert_eq!(tables.reads(), 1);
    }

    #[test]
    fn server_is_overdue_after_a_whole_grace_of_silence_and_once_a_grace() {
        let mut silent = SilentServers::default();
        assert!(silent.overdue([2, 3], SERVER_GRACE).is_empty());
        assert!(silent.overdue([2], SERVER_GRACE + CHECK_EVERY).is_empty());
        assert_eq!(silent.overdue([2, 3], 2 * SERVER_GRACE), BTreeSet::from([2]));
        assert!(silent.overdue([2, 3], 2 * SERVER_GRACE + CHECK_EVERY).is_empty());
    }
}

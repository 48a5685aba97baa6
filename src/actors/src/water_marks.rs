//! Records in state how full the content store is, and makes room at a water mark. The model says which artifacts and caches may go then.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;

use super::{
    leader_context::LeaderContext,
    periodic::PeriodicTask,
    reconciler::ReconcileError,
    retention::{DELETED_AT_ONCE, delete_artifacts},
    supervise::blocking,
    sweep::SWEEP_AT_WATER_MARK_EVERY,
};
use swell_model::{
    build::cache::{CacheAction, CacheTotals},
    cluster::Cluster,
    command::{Action, ArtifactAction},
    content::Level,
    release::retention::evictable_artifacts,
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Time for the servers to free the space of deleted artifacts and report it, so that no more go than must.
const EVICT_EVERY: Duration = Duration::from_secs(30);

/// Follows the level of the content store.
#[derive(Default)]
pub(super) struct WaterMarksTask {
    evicted_at: Option<Instant>,
    caches_evicted_at: Option<Instant>,
}

impl WaterMarksTask {
    /// Forgets some caches, unless the sweep has had no time to free those that were forgotten last.
    async fn evict_caches(&mut self, context: &LeaderContext) -> Result<(), ReconcileError> {
        let count = CacheTotals::load(&context.node.view())?.count;
        if count > 0 && self.caches_evicted_at.is_none_or(|at| at.elapsed() >= SWEEP_AT_WATER_MARK_EVERY) {
            context.propose(Self::NAME, CacheAction::Evict).await?;
            self.caches_evicted_at = Some(Instant::now());
        }
        Ok(())
    }
}

impl PeriodicTask for WaterMarksTask {
    const NAME: &'static str = "water-marks";
    const FIRST_AFTER: Duration = POLL_INTERVAL;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let Some(level) = context.content.level() else { return Ok(POLL_INTERVAL) };
        let recorded = Cluster::load(&context.node.view())?.content_level;
        if level != recorded {
            tracing::warn!(from = recorded.name(), to = level.name(), "level of the content store changed");
            context.propose(Self::NAME, ArtifactAction::RecordLevel { level }).await?;
        } else if level > Level::Normal && self.evicted_at.is_none_or(|at| at.elapsed() >= EVICT_EVERY) {
            self.evict_caches(context).await?;
            let view = context.node.view();
            let Some(digests) = blocking(move || evictable_artifacts(&view, DELETED_AT_ONCE)).await.transpose()? else {
                return Ok(POLL_INTERVAL);
            };
            let propose = |action: Action| -> BoxFuture<'_, _> { Box::pin(context.propose(Self::NAME, action)) };
            delete_artifacts(&context.node, digests, &context.content, &propose).await?;
            self.evicted_at = Some(Instant::now());
        }
        Ok(POLL_INTERVAL)
    }
}

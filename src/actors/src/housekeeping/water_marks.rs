//! Records in state how full the content store is, and frees space when it reaches a water mark.
//! The model decides which artifacts and caches may be evicted.

use std::{
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;

use crate::{
    housekeeping::retention::{DELETED_AT_ONCE, delete_artifacts},
    reconcile::{
        leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
    },
    supervision::supervise::blocking,
};
use swell_records::{
    build::cache::{CacheAction, CacheTotals},
    cluster::{Cluster, Level},
    command::Action,
    release::ArtifactAction,
};
use swell_rules::artifact::release::retention::evictable_artifacts;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Interval between evictions. It gives the servers time to free and report the space of deleted
/// artifacts, so that no more are evicted than necessary.
const EVICT_EVERY: Duration = Duration::from_secs(30);

/// Monitors how full the content store is.
#[derive(Default)]
pub(crate) struct WaterMarksTask {
    evicted_at: Option<Instant>,
    /// The number of completed sweeps at the time when caches were last evicted.
    caches_evicted_after: Option<u64>,
}

impl WaterMarksTask {
    /// Runs `evict` unless it has already succeeded since the last sweep. Only a sweep frees the
    /// space of evicted caches.
    async fn once_between_sweeps<T, E>(
        &mut self,
        context: &LeaderContext,
        evict: impl Future<Output = Result<T, E>>,
    ) -> Result<(), E> {
        let sweeps = Some(context.sweeps.load(Relaxed));
        if self.caches_evicted_after != sweeps {
            evict.await?;
            self.caches_evicted_after = sweeps;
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
            tracing::warn!(
                from = recorded.name(),
                to = level.name(),
                "level of the content store changed"
            );
            context.propose(Self::NAME, ArtifactAction::RecordLevel { level }).await?;
        } else if level > Level::Normal
            && self.evicted_at.is_none_or(|at| at.elapsed() >= EVICT_EVERY)
        {
            if CacheTotals::load(&context.node.view())?.count > 0 {
                self.once_between_sweeps(context, context.propose(Self::NAME, CacheAction::Evict))
                    .await?;
            }
            let view = context.node.view();
            let Some(digests) =
                blocking(move || evictable_artifacts(&view, DELETED_AT_ONCE)).await.transpose()?
            else {
                return Ok(POLL_INTERVAL);
            };
            let propose = |action: Action| -> BoxFuture<'_, _> {
                Box::pin(context.propose(Self::NAME, action))
            };
            delete_artifacts(&context.node, digests, &context.content, &propose).await?;
            self.evicted_at = Some(Instant::now());
        }
        Ok(POLL_INTERVAL)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{housekeeping::sweep::SweepTask, reconcile::leader_context::tests::arguments};

    #[tokio::test(flavor = "multi_thread")]
    async fn caches_are_forgotten_again_only_after_a_sweep() {
        let dir = tempfile::tempdir().unwrap();
        let context = LeaderContext::start(arguments(dir.path()).await).unwrap();
        let mut task = WaterMarksTask::default();
        let failure = || std::future::ready(Err::<(), _>("tried"));
        for _ in 0..2 {
            assert_eq!(task.once_between_sweeps(&context, failure()).await, Err("tried"));
            assert_eq!(
                task.once_between_sweeps(&context, failure()).await,
                Err("tried"),
                "a failure does not count"
            );
            task.once_between_sweeps(&context, std::future::ready(Ok::<_, ()>(()))).await.unwrap();
            assert_eq!(task.once_between_sweeps(&context, failure()).await, Ok(()));
            SweepTask::default().run(&context).await.unwrap();
        }
        context.node.shutdown().await.unwrap();
    }
}

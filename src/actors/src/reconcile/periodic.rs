//! The leader's timer-driven actors. Even if such an actor is woken early, its task runs only when
//! it is due.

use std::time::{Duration, Instant};

use crate::reconcile::{
    leader_context::LeaderContext,
    reconciler::{ReconcileError, Reconciler, Requeue},
};

/// A task that runs periodically while this server leads.
pub(crate) trait PeriodicTask: Send + Sync + 'static {
    /// Name of the actor, as [`Reconciler::NAME`].
    const NAME: &'static str;

    /// Delay between the actor's start and the task's first run.
    const FIRST_AFTER: Duration;

    /// Does the work that is due, or only part of it, because the actor must be able to stop
    /// promptly. Returns the time until the next run, which is zero if more work is due.
    fn run(
        &mut self,
        context: &LeaderContext,
    ) -> impl Future<Output = Result<Duration, ReconcileError>> + Send;
}

/// Runs a task when it is due.
pub(crate) struct Periodic<T> {
    task: T,
    due_at: Instant,
}

impl<T: PeriodicTask> Periodic<T> {
    pub fn new(task: T) -> Self {
        Self { task, due_at: Instant::now() + T::FIRST_AFTER }
    }
}

impl<T: PeriodicTask> Reconciler for Periodic<T> {
    const NAME: &'static str = T::NAME;

    async fn reconcile(&mut self, context: &LeaderContext) -> Result<Requeue, ReconcileError> {
        let left = self.due_at.saturating_duration_since(Instant::now());
        if !left.is_zero() {
            return Ok(Requeue::After(left));
        }
        let next = self.task.run(context).await?;
        self.due_at = Instant::now() + next;
        Ok(Requeue::After(next))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::reconcile::leader_context::tests::arguments;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Counts its runs, and has more to do after the first.
    struct Counter(u32);

    impl PeriodicTask for Counter {
        const NAME: &'static str = "counter";
        const FIRST_AFTER: Duration = Duration::ZERO;

        async fn run(&mut self, _: &LeaderContext) -> Result<Duration, ReconcileError> {
            self.0 += 1;
            Ok(if self.0 == 1 { Duration::ZERO } else { HOUR })
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn task_whose_actor_is_woken_early_runs_when_its_time_has_come() {
        let dir = tempfile::tempdir().unwrap();
        let context = LeaderContext::start(arguments(dir.path()).await).unwrap();
        let mut actor = Periodic::new(Counter(0));
        assert_eq!(actor.reconcile(&context).await.unwrap(), Requeue::After(Duration::ZERO));
        assert_eq!(actor.reconcile(&context).await.unwrap(), Requeue::After(HOUR));
        let early = actor.reconcile(&context).await.unwrap();
        assert!(matches!(early, Requeue::After(left) if left < HOUR), "{early:?}");
        assert_eq!(actor.task.0, 2);
        context.node.shutdown().await.unwrap();
    }
}

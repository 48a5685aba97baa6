//! Cleans up after pipelines and repositories that were removed or renamed. The model decides what
//! each step deletes or moves.

use std::time::Duration;

use crate::{
    housekeeping::retention::RetentionTask,
    reconcile::{
        leader_context::LeaderContext,
        periodic::PeriodicTask as _,
        reconciler::{ReconcileError, Reconciler, Requeue},
    },
};
use swell_git::GitError;
use swell_records::{
    command::ClusterAction,
    lifecycle::Cleanup,
    tables::{ReadTables, Scan},
};
use swell_values::{ids::RepositoryName, subject::Subject};

/// Number of cleanups that each take a step in one pass, so that a long history does not block a
/// short one.
const CLEANUPS_A_PASS: usize = 16;

/// Delay before the removal of a cache is retried.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Takes the steps of all cleanups.
pub(crate) struct CleanupReconciler;

impl Reconciler for CleanupReconciler {
    const NAME: &'static str = "cleanup";

    async fn reconcile(&mut self, context: &LeaderContext) -> Result<Requeue, ReconcileError> {
        let cleanups: Vec<Cleanup> = context.node.view().scan(&Scan::all(), CLEANUPS_A_PASS)?;
        if cleanups.is_empty() {
            return Ok(Requeue::OnChange);
        }

        let mut pause = RETRY_AFTER;
        for Cleanup { subject, .. } in cleanups {
            if let Subject::Repository(name) = &subject
                && !remove_cache(context, name).await
            {
                continue;
            }
            context.propose(Self::NAME, ClusterAction::CleanUp { subject }).await?;
            pause = Duration::ZERO;
        }

        // Delete the artifacts that these steps have expired right away, because the pipeline may
        // have been removed to free disk space.
        RetentionTask.run(context).await?;
        Ok(Requeue::After(pause))
    }
}

/// Removes a repository's cache, and returns whether it is gone. Refreshing a repository that is
/// not in state removes its cache.
async fn remove_cache(context: &LeaderContext, name: &RepositoryName) -> bool {
    match context.repositories.refresh(name).await {
        Ok(_) | Err(GitError::NoRepository { .. }) => true,
        Err(error) => {
            tracing::warn!(%error, repository = %name, "failed to remove the cache of a repository, trying again");
            false
        }
    }
}

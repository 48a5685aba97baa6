//! Merges the bundles of hosted repositories. The model decides when a merge is worthwhile, and the
//! repositories crate performs it.

use std::time::Duration;

use crate::reconcile::{
    leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
};
use swell_records::{
    repository::Repository,
    tables::{ReadTables as _, Scan},
};
use swell_values::ids::RepositoryName;

/// How often the leader looks for repositories with many bundles.
const POLL_INTERVAL: Duration = Duration::from_secs(3600);

/// Merges the bundles of one repository after the other.
#[derive(Default)]
pub(crate) struct BundlesTask {
    /// The repositories that remain to be checked.
    left: Vec<RepositoryName>,
}

impl PeriodicTask for BundlesTask {
    const NAME: &'static str = "bundles";
    const FIRST_AFTER: Duration = POLL_INTERVAL;

    /// Handles only one repository per run, because merging may take minutes. A repository that
    /// fails is retried in the next round.
    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        if self.left.is_empty() {
            context
                .node
                .view()
                .for_each(Scan::all(), |repository: Repository| self.left.push(repository.name))?;
        }

        let Some(name) = self.left.pop() else { return Ok(POLL_INTERVAL) };
        match context.repositories.merge_bundles(&name).await {
            Ok(false) => {}
            Ok(true) => {
                tracing::info!(repository = %name, "merged bundles of a repository");
                // There may be more to merge.
                self.left.push(name);
            }
            Err(error) => {
                tracing::warn!(%error, repository = %name, "failed to merge the bundles of a repository")
            }
        }
        Ok(if self.left.is_empty() { POLL_INTERVAL } else { Duration::ZERO })
    }
}

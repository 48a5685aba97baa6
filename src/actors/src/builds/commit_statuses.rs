//! Sends the pending commit statuses of one pipeline, each at least once. Knows nothing of the
//! forges' dialects.

use std::time::{Duration, Instant};

use crate::supervision::{
    leader_context::LeaderContext,
    reconciler::{ReconcileError, Reconciler, Requeue},
};
use swell_model::{
    ids::PipelineName,
    tables::{Key, ReadTables as _, Record as _, Scan, key},
    trigger::{
        Trigger, TriggerAction,
        status::{PendingStatus, destination},
    },
};

/// The most statuses that are looked at for their age in one step.
const READ_AT_ONCE: usize = 100;
/// The delay after a failure doubles from the first to the longest.
const RETRY_DELAY_FIRST: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// Sends one status at a time, so that an old one never overtakes a newer one, and a leader that
/// has ended sends no more.
pub(crate) struct StatusReconciler {
    name: PipelineName,
    /// The status that was tried last. They take turns, so that one that always fails does not hold
    /// up the others.
    after: Option<Key>,
    retry_at: Instant,
    retry_delay: Duration,
}

impl StatusReconciler {
    pub fn new(name: PipelineName) -> Self {
        Self { name, after: None, retry_at: Instant::now(), retry_delay: RETRY_DELAY_FIRST }
    }
}

impl Reconciler for StatusReconciler {
    const NAME: &'static str = "statuses";

    async fn reconcile(&mut self, context: &LeaderContext) -> Result<Requeue, ReconcileError> {
        let by_name = key(self.name.as_str());
        let Some(trigger) = context.node.view().get::<Trigger>(&by_name)? else {
            return Ok(Requeue::Done);
        };
        let Some((forge, repository)) = destination(&context.node.view(), &self.name)? else {
            return Ok(Requeue::OnChange);
        };
        if let Some(left) = self.retry_at.checked_duration_since(Instant::now()) {
            return Ok(Requeue::After(left));
        }
        let scan = Scan { after: self.after.take(), ..Scan::prefix(by_name) };
        let mut done: Vec<PendingStatus> = context.node.view().scan(&scan, READ_AT_ONCE)?;
        let Some(status) = done.first().cloned() else {
            return Ok(if scan.after.is_some() {
                Requeue::After(Duration::ZERO)
            } else {
                Requeue::OnChange
            });
        };
        self.after = Some(status.key());
        let failure = context.remotes.send(&forge, &repository, &status).await.err();
        if failure.as_ref().is_none_or(|failure| failure.is_final) {
            done.truncate(1);
            self.retry_delay = RETRY_DELAY_FIRST;
        } else {
            done.retain(|status| status.is_expired(context.node.now()));
            self.retry_at = Instant::now() + self.retry_delay;
            self.retry_delay = (self.retry_delay * 2).min(RETRY_DELAY_MAX);
        }
        let failure = failure.map(|failure| failure.why);
        if let Some(error) = &failure {
            tracing::warn!(build = %status.build, error, "failed to send a commit status");
        }
        if !done.is_empty() || failure != trigger.status_failure {
            context
                .propose(
                    Self::NAME,
                    TriggerAction::RecordStatuses { pipeline: self.name.clone(), done, failure },
                )
                .await?;
        }
        Ok(Requeue::After(Duration::ZERO))
    }
}

//! Sends the pending commit statuses of one pipeline, each at least once. The forges' APIs are
//! implemented elsewhere.

use std::time::{Duration, Instant};

use crate::reconcile::{
    leader_context::LeaderContext,
    reconciler::{ReconcileError, Reconciler, Requeue},
};
use swell_records::{
    tables::{Key, ReadTables as _, Record as _, Scan, key},
    trigger::{
        Trigger, TriggerAction,
        status::{PendingStatus, destination},
    },
};
use swell_system::backoff::Backoff;
use swell_values::ids::PipelineName;

/// Maximum number of statuses whose age is checked in one step.
const READ_AT_ONCE: usize = 100;
/// The first delay after a failure. It doubles with each failure, up to the maximum.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Sends one status at a time, so that an old status never overtakes a newer one, and so that a
/// former leader stops sending.
pub(crate) struct StatusReconciler {
    name: PipelineName,
    /// The status that was tried last. Statuses are tried in rotation, so that one that always
    /// fails does not block the others.
    after: Option<Key>,
    retry_at: Instant,
    backoff: Backoff,
}

impl StatusReconciler {
    pub fn new(name: PipelineName) -> Self {
        Self { name, after: None, retry_at: Instant::now(), backoff: BACKOFF }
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
            self.backoff.reset();
        } else {
            done.retain(|status| status.is_expired(context.node.now()));
            self.retry_at = Instant::now() + self.backoff.next_delay();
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

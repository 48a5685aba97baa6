//! Attaches the deployments of a restored cluster whose targets run what the state says.
//! `rules::control_plane::detachment` decides which those are.

use std::time::{Duration, Instant};

use crate::reconcile::{
    leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
};
use swell_records::restore::RestoreAction;
use swell_rules::control_plane::detachment::attachable;

const CHECK_EVERY: Duration = Duration::from_secs(3);

/// Reads one record in each run, unless the cluster was ever restored.
#[derive(Default)]
pub(crate) struct AttachmentsTask {
    first_run: Option<Instant>,
}

impl PeriodicTask for AttachmentsTask {
    const NAME: &'static str = "attachments";
    const FIRST_AFTER: Duration = CHECK_EVERY;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let waited = self.first_run.get_or_insert_with(Instant::now).elapsed();
        let deployments = attachable(&context.node.view(), waited)?;
        for deployment in deployments {
            context.propose(Self::NAME, RestoreAction::Attach { deployment }).await?;
        }
        Ok(CHECK_EVERY)
    }
}

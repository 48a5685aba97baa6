//! The actor of one build. It gives up the build's attempt if the runner does not take it, loses
//! it, or is silent for longer than the grace period.

use std::time::Duration;

use crate::{
    fleet::runner_liveness::HEARTBEAT_EVERY,
    reconcile::{
        leader_context::LeaderContext,
        reconciler::{ReconcileError, Reconciler, Requeue},
    },
    supervision::awake_clock,
};
use swell_records::{
    build::{AttemptEnd, Build, BuildAction},
    tables::{ReadTables, key},
};
use swell_rules::build::decide::lost;
use swell_values::{ids::BuildId, units::Millis};

/// Interval at which a running build is reconciled without a change of state, in order to detect a
/// silent runner. A shorter interval would be useless, because new information only comes with a
/// heartbeat.
const TICK: Duration = HEARTBEAT_EVERY;

/// Reconciles one build.
pub(crate) struct BuildReconciler {
    id: BuildId,
    /// The number of the attempt that this leader watches, and the time by [`awake_clock`] at which
    /// it began to.
    watched: Option<(u32, Duration)>,
}

impl BuildReconciler {
    pub fn new(id: BuildId) -> Self {
        Self { id, watched: None }
    }
}

impl Reconciler for BuildReconciler {
    const NAME: &'static str = "build";

    fn span(&self) -> tracing::Span {
        tracing::info_span!("reconcile", build = %self.id)
    }

    async fn reconcile(&mut self, context: &LeaderContext) -> Result<Requeue, ReconcileError> {
        let Some(build) = context.node.view().get::<Build>(&key(self.id.0))? else {
            return Ok(Requeue::Done);
        };
        if build.state.is_end() {
            return Ok(Requeue::Done);
        }

        // A build without an attempt waits for the scheduler. The assignment is an event that wakes
        // this actor.
        let Some(attempt) = build.live_attempt() else { return Ok(Requeue::OnChange) };
        let now = awake_clock::now();
        let since = match self.watched {
            Some((number, since)) if number == attempt.number => since,
            _ => now,
        };
        self.watched = Some((attempt.number, since));

        let heartbeat = context.runners.last_heartbeat(&attempt.runner, (self.id, attempt.number));
        let watched = Millis(now.saturating_sub(since).as_millis() as u64);
        let Some(reason) = lost(attempt, heartbeat, watched) else {
            return Ok(Requeue::After(TICK));
        };
        let end = AttemptEnd::Lost(reason);
        context
            .propose(
                Self::NAME,
                BuildAction::EndAttempt { build: self.id, attempt: attempt.number, end, log: None },
            )
            .await?;
        Ok(Requeue::After(Duration::ZERO))
    }
}

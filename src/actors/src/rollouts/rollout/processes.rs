//! Takes the readings of processes during bakes. `rules::rollout::processes` interprets them.

use std::collections::BTreeMap;

use crate::reconcile::leader_context::LeaderContext;
use swell_records::{
    rollout::{Rollout, RolloutAction, RolloutHead},
    tables::TablesError,
};
use swell_rules::rollout::{
    Stage,
    processes::{ProcessReadings, Requests, Sample, is_baking, needs_time, next_action},
};
use swell_values::{ids::ServiceName, units::Millis};

/// Minimum interval between readings.
const READ_EVERY: Millis = Millis(400);

/// Interval at which the targets are chosen again, since some may have connected or disconnected.
const SAMPLE_EVERY: Millis = Millis::from_secs(5);

/// The readings of a rollout's bakes, since it started or was last paused.
#[derive(Default)]
pub(super) struct ProcessCheck {
    /// None between two bakes.
    stage: Option<Stage>,
    sample: Option<Sample>,
    readings: ProcessReadings,
    sample_at: Millis,
    read_at: Millis,
    /// Whether the latest readings of this bake leave no question open.
    is_conclusive: bool,
}

impl ProcessCheck {
    /// Begins anew with each bake, also one that is repeated, but keeps what adds up over bakes.
    fn follow(&mut self, head: &RolloutHead, elapsed: Millis) {
        let stage = is_baking(head).then(|| Stage::of(head));
        let is_repeated = elapsed.0 + READ_EVERY.0 < self.read_at.0;
        if head.paused.is_some() {
            *self = Self::default();
        } else if stage != self.stage || is_repeated {
            let mut readings = std::mem::take(&mut self.readings);
            readings.begin_bake();
            *self = Self { stage, readings, ..Self::default() };
        }
    }

    /// Whether the rollout bakes, and has two releases to compare.
    pub fn is_active(&self) -> bool {
        self.sample.is_some()
    }

    /// Whether the bake should go on, so that the processes can show more.
    pub fn needs_time(&self) -> bool {
        self.is_active() && !self.is_conclusive
    }

    /// Takes the readings, unless that was just done, and returns the resulting action.
    pub async fn next(
        &mut self,
        context: &LeaderContext,
        head: RolloutHead,
        elapsed: Millis,
        requests: BTreeMap<ServiceName, Requests>,
    ) -> Result<Option<RolloutAction>, TablesError> {
        self.follow(&head, elapsed);
        if self.stage.is_none() || elapsed < self.read_at {
            return Ok(None);
        }
        if elapsed >= self.sample_at {
            self.sample = Sample::of(&context.node.view(), &head)?;
            self.sample_at = Millis(elapsed.0 + SAMPLE_EVERY.0);
        }
        let Some(sample) = &self.sample else { return Ok(None) };

        let reports = context.sessions.poll_processes(&sample.query, &sample.targets).await;
        self.readings.add(elapsed, head.step_duration(), reports, requests);
        let rollout = Rollout::without_targets(&context.node.view(), head)?;
        let action = next_action(&rollout, sample, &self.readings);
        self.is_conclusive = !needs_time(&rollout, sample, &self.readings);
        if action.is_none() {
            self.read_at = Millis(elapsed.0 + READ_EVERY.0);
        }
        Ok(action)
    }
}

//! Takes the readings of processes during a bake. `rules::rollout::processes` interprets them.

use std::collections::BTreeMap;

use crate::reconcile::leader_context::LeaderContext;
use swell_records::{
    rollout::{Rollout, RolloutAction, RolloutHead},
    tables::TablesError,
};
use swell_rules::rollout::{
    Stage,
    processes::{ProcessReadings, Requests, Sample, next_action},
};
use swell_values::{ids::ServiceName, units::Millis};

/// Minimum interval between readings.
const READ_EVERY: Millis = Millis(400);

/// Interval at which the targets are chosen again, since some may have connected or disconnected.
const SAMPLE_EVERY: Millis = Millis::from_secs(5);

/// The readings of one bake.
pub(super) struct ProcessCheck {
    pub stage: Stage,
    sample: Option<Sample>,
    readings: ProcessReadings,
    sample_at: Millis,
    read_at: Millis,
}

impl ProcessCheck {
    pub fn new(rollout: &RolloutHead) -> Self {
        Self {
            stage: Stage::of(rollout),
            sample: None,
            readings: ProcessReadings::default(),
            sample_at: Millis(0),
            read_at: Millis(0),
        }
    }

    /// Whether the rollout has two releases to compare.
    pub fn is_active(&self) -> bool {
        self.sample.is_some()
    }

    /// Takes the readings, unless that was just done, and returns the resulting action.
    pub async fn next(
        &mut self,
        context: &LeaderContext,
        head: RolloutHead,
        elapsed: Millis,
        requests: BTreeMap<ServiceName, Requests>,
    ) -> Result<Option<RolloutAction>, TablesError> {
        if elapsed < self.read_at {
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
        if action.is_none() {
            self.read_at = Millis(elapsed.0 + READ_EVERY.0);
        }
        Ok(action)
    }
}

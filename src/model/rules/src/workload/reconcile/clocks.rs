//! What the reconciler remembers between calls. It holds only times, so a new leader that starts
//! without them merely waits longer.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use swell_values::{
    ids::DeploymentId,
    units::{Millis, Timestamp},
};

use crate::rollout::healing::UnhealthySince;

/// The leader's time.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// The time since the leader began. Deadlines are measured with it.
    pub monotonic: Millis,
    /// The time that is compared with times in the state.
    pub wall: Timestamp,
}

/// The reconciler's memory.
#[derive(Debug, Clone, Default)]
pub struct Clocks {
    pub(super) survey_at: Millis,
    /// The deployments to look at before the next survey, and when.
    due: BTreeMap<DeploymentId, Millis>,
    timers: BTreeMap<DeploymentId, Timers>,
}

/// For how long the targets of one deployment have been waited for.
#[derive(Debug, Clone, Default)]
pub(super) struct Timers {
    pub restart: StepClock,
    pub catch_up: StepClock,
    pub unhealthy: UnhealthySince,
}

impl Clocks {
    /// Makes the next call look at a deployment that has changed.
    pub fn wake(&mut self, id: DeploymentId) {
        self.due.insert(id, Millis(0));
    }

    pub(super) fn wake_after(&mut self, id: DeploymentId, now: Now, delay: Millis) {
        let at = Millis(now.monotonic.0.saturating_add(delay.0));
        let due = self.due.entry(id).or_insert(at);
        *due = at.min(*due);
    }

    pub(super) fn take_due(&mut self, now: Now) -> Vec<DeploymentId> {
        self.due.extract_if(.., |_, at| *at <= now.monotonic).map(|(id, _)| id).collect()
    }

    pub(super) fn wake_in(&self, now: Now) -> Millis {
        let first = self.due.values().copied().fold(self.survey_at, Millis::min);
        Millis(first.0.saturating_sub(now.monotonic.0))
    }

    pub(super) fn of(&mut self, id: DeploymentId) -> &mut Timers {
        self.timers.entry(id).or_default()
    }

    pub(super) fn known(&self) -> BTreeSet<DeploymentId> {
        self.timers.keys().cloned().collect()
    }

    pub(super) fn forget(&mut self, gone: &BTreeSet<DeploymentId>) {
        self.timers.retain(|id, _| !gone.contains(id));
        self.due.retain(|id, _| !gone.contains(id));
    }
}

/// Measures how long the latest step has taken.
#[derive(Debug, Clone, Default)]
pub(super) struct StepClock {
    targets: RoaringBitmap,
    since: Millis,
}

impl StepClock {
    /// The time since the step with these `targets` was first seen.
    pub fn elapsed(&mut self, targets: &RoaringBitmap, now: Now) -> Millis {
        if self.targets != *targets {
            *self = Self { targets: targets.clone(), since: now.monotonic };
        }
        Millis(now.monotonic.0.saturating_sub(self.since.0))
    }
}

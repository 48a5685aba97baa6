//! Counts the healthy and failed targets of the current wave. The code that decides a verdict and
//! the code that applies it share this count. It ignores connections and deadlines, so the caller
//! must say which targets are overdue.

use roaring::RoaringBitmap;
use swell_values::check::{Check, is_enforced};

use crate::gate::Gate;

use super::Rollout;

/// The current wave of a rollout. Targets that left the environment are not counted.
#[derive(Debug, Clone, PartialEq)]
pub struct WaveTally {
    /// The current targets of the environment.
    pub members: RoaringBitmap,
    /// The wave's targets, including those that earlier waves could not change. After an
    /// interruption, all changed targets must become healthy again, so they are included.
    pub targets: RoaringBitmap,
    /// The `targets` that were assigned the release.
    pub changed: RoaringBitmap,
    /// The `targets` that run the release and are healthy.
    pub healthy: RoaringBitmap,
    /// The `changed` targets that were serving before, so that their health shows whether the
    /// release works.
    pub judged: RoaringBitmap,
    /// Targets of every wave that failed or are overdue.
    pub failed: RoaringBitmap,
    /// The `failed` targets that did not become healthy within the deadline.
    pub overdue: RoaringBitmap,
    /// The `failed` targets that count against `max_failures`. They were serving before, and no
    /// promotion has accepted their failure.
    pub counted: RoaringBitmap,
    /// The most `counted` targets with which the wave can pass.
    pub max_failures: u64,
}

impl WaveTally {
    /// Counts the current wave of `rollout`.
    pub fn new(rollout: &Rollout, members: &RoaringBitmap) -> Self {
        let sets = &rollout.sets;
        let mut targets = rollout.wave_targets(members);
        if rollout.is_interrupted() {
            targets |= &sets.changed & members;
        }
        let changed = &targets & &sets.changed;
        let failed = &(&sets.failed & &sets.changed) & members;
        Self {
            members: members.clone(),
            healthy: &targets & &sets.healthy,
            judged: rollout.without_down_before(changed.clone()),
            counted: rollout.without_down_before(&failed - &sets.accepted),
            overdue: RoaringBitmap::new(),
            max_failures: rollout.max_failures(),
            targets,
            changed,
            failed,
        }
    }

    /// Counts `overdue` as failed.
    pub fn with_overdue(mut self, rollout: &Rollout, overdue: RoaringBitmap) -> Self {
        self.failed |= &overdue;
        self.counted = rollout.without_down_before(&self.failed - &rollout.sets.accepted);
        self.overdue = overdue;
        self
    }

    /// The wave's targets that have not been assigned the release.
    pub fn unchanged(&self) -> RoaringBitmap {
        &self.targets - &self.changed
    }

    /// Whether passing the current step would end `rollout` as deployed, although it had targets
    /// to change and none of them is healthy on its release.
    pub fn would_end_unreached(&self, rollout: &Rollout) -> bool {
        // Bakes that a person has skipped pass together with the step before them.
        let steps = rollout.plan.waves.get(rollout.wave as usize).map(|wave| &wave.steps);
        let mut later = steps.into_iter().flatten().skip(rollout.step as usize + 1);
        let skips_bakes = rollout.clearance.bakes_skipped.is_some();

        rollout.is_last_wave()
            && later.all(|step| skips_bakes && step.gate == Gate::Bake)
            && rollout.sets.healthy.is_disjoint(&self.members)
            && !rollout.plan.targets().is_disjoint(&self.members)
            && is_enforced(Check::ReachesATarget)
    }

    /// Whether more targets failed than `max_failures` allows.
    pub fn has_too_many_failures(&self) -> bool {
        self.counted.len() > self.max_failures
    }
}

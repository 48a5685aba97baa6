//! The targets that count for and against the present wave, as both the decision on a verdict and
//! its application count them. Knows nothing of connections and deadlines; the caller says which
//! targets are overdue.

use roaring::RoaringBitmap;

use crate::rollout::Rollout;

/// The present wave of a rollout. Targets that left the environment are not counted.
#[derive(Debug, Clone, PartialEq)]
pub struct WaveTally {
    /// The present targets of the environment.
    pub members: RoaringBitmap,
    /// The wave's targets, with those of earlier waves that could not be changed in their time.
    pub targets: RoaringBitmap,
    /// Of `targets`: assigned the release.
    pub changed: RoaringBitmap,
    /// Of `targets`: run the release and are healthy.
    pub healthy: RoaringBitmap,
    /// Of `changed`: served before, so that their health tells whether the release works.
    pub judged: RoaringBitmap,
    /// Targets of every wave that failed or are overdue.
    pub failed: RoaringBitmap,
    /// Of `failed`: not healthy within the deadline.
    pub overdue: RoaringBitmap,
    /// Of `failed`: count against `max_failures`, since they served before and nobody promoted the
    /// rollout past their failures.
    pub counted: RoaringBitmap,
    /// The most `counted` targets with which the wave can pass.
    pub max_failures: u64,
}

impl WaveTally {
    /// Counts the present wave of `rollout`.
    pub fn new(rollout: &Rollout, members: &RoaringBitmap) -> Self {
        let sets = &rollout.sets;
        let targets = rollout.wave_targets(members);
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

    /// Whether more targets failed than `max_failures` allows.
    pub fn has_too_many_failures(&self) -> bool {
        self.counted.len() > self.max_failures
    }
}

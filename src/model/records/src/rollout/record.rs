//! The records in which state stores a rollout: a small head, the plan and the target sets in
//! chunks, and the evidence of its gates. A command reads and writes only the records that it
//! needs.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, EnvironmentName, PipelineName, ReleaseId, RolloutId, TaskId},
    principal::Principal,
    units::{Millis, Timestamp},
};

use super::{
    BlockReason, EndReason, FailedTarget, Pause, Purpose, RollbackReason, RolloutState, Settings,
    StartReason, TargetSets, VerdictRecord, processes::ProcessFindings, state::Step,
};
use crate::{
    fleet::chunk::{TargetChunk, chunk_numbers},
    gate::Gate,
    protection::Clearance,
    tables::{
        Archivable, Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, Tables, TablesError,
        Uses, key,
    },
};

/// Sizes of a rollout's [`TargetSets`], kept in its head so that they are known without reading its
/// targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RolloutCounts {
    pub changed: u64,
    pub healthy: u64,
    pub failed: u64,
    pub reverted: u64,
    pub restored: u64,
    /// Number of `changed` targets that are also in `reverted`.
    #[serde(default)]
    pub changed_reverted: u64,
    /// Number of `healthy` targets that are also in `reverted`.
    #[serde(default)]
    pub healthy_reverted: u64,
    /// Number of `failed` targets that are also in `reverted`.
    #[serde(default)]
    pub failed_reverted: u64,
    /// Number of left-out targets that are not in `changed`.
    #[serde(default)]
    pub left_out: u64,
}

impl RolloutCounts {
    /// Counts the targets in each set, and in the overlaps with the reverted targets.
    pub fn of(sets: &TargetSets) -> Self {
        Self {
            changed: sets.changed.len(),
            healthy: sets.healthy.len(),
            failed: sets.failed.len(),
            reverted: sets.reverted.len(),
            restored: sets.restored.len(),
            changed_reverted: sets.changed.intersection_len(&sets.reverted),
            healthy_reverted: sets.healthy.intersection_len(&sets.reverted),
            failed_reverted: sets.failed.intersection_len(&sets.reverted),
            left_out: sets.left_out.difference_len(&sets.changed),
        }
    }

    /// Updates the counts of targets after a part of the rollout's target sets has changed from
    /// `before` to `after`.
    pub(super) fn updated(self, before: &TargetSets, after: &TargetSets) -> Self {
        let before = Self::of(before);
        let after = Self::of(after);
        let count = |of: fn(&Self) -> u64| of(&self).saturating_sub(of(&before)) + of(&after);
        Self {
            changed: count(|counts| counts.changed),
            healthy: count(|counts| counts.healthy),
            failed: count(|counts| counts.failed),
            reverted: count(|counts| counts.reverted),
            restored: count(|counts| counts.restored),
            changed_reverted: count(|counts| counts.changed_reverted),
            healthy_reverted: count(|counts| counts.healthy_reverted),
            failed_reverted: count(|counts| counts.failed_reverted),
            left_out: count(|counts| counts.left_out),
        }
    }
}

/// A rollout without its plan, targets and evidence.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RolloutHead {
    pub id: RolloutId,
    pub pipeline: PipelineName,
    pub environment: EnvironmentName,
    /// The release that is being rolled out.
    pub release: ReleaseId,
    /// The environment's stable release when the rollout started. A failed rollout returns to this
    /// release. None on a first deploy.
    pub stable: Option<ReleaseId>,
    pub purpose: Purpose,
    pub state: RolloutState,
    /// The reason why the rollout has not started. None once it has started.
    pub blocked: Option<BlockReason>,
    pub paused: Option<Pause>,
    pub settings: Settings,
    /// The current wave, counted from 0.
    pub wave: u32,
    /// The current step of that wave, counted from 0.
    pub step: u32,
    /// The main gate of the current step.
    pub gate: Gate,
    /// The checks of the current step that have not passed yet.
    pub pending: Vec<Gate>,
    /// The runs of the current step's tasks, each with its gate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<(Gate, TaskId)>,
    /// The requirements of its environment that the rollout has met.
    pub clearance: Box<Clearance>,
    /// How long leaders have watched this step, measured with their monotonic clocks.
    pub elapsed: Millis,
    /// The rollback that took its place.
    pub preempted_by: Option<RolloutId>,
    pub start_reason: StartReason,
    /// If set, the rollout may start only with a plan that has this digest.
    #[serde(default)]
    pub if_plan: Option<Digest>,
    /// The reason for rolling back. None unless the rollout started to roll back.
    pub rollback_reason: Option<RollbackReason>,
    /// The reason for ending in a state other than Deployed.
    pub end_reason: Option<EndReason>,
    /// The person or program that requested the rollout. For an automatic deploy, this is the
    /// principal that pushed or built the release.
    pub by: Principal,
    pub created_at: Timestamp,
    /// Time of [`RolloutAction::Start`](crate::command::RolloutAction::Start). None while it is
    /// blocked.
    pub started_at: Option<Timestamp>,
    pub ended_at: Option<Timestamp>,
    /// The log index of its last change: its ETag.
    pub revision: u64,
    #[serde(default)]
    pub counts: RolloutCounts,
    /// Number of failures in its [`RolloutEvidence`].
    #[serde(default)]
    pub failures_kept: u32,
    /// The releases that the rollout's targets were assigned before it started.
    /// [`RolloutPlanTargets::before`] refers to them by index.
    #[serde(default)]
    pub before_releases: Vec<Option<ReleaseId>>,
    /// The chunks that have a target which may be unavailable (see `ChunkSets::unsettled`). Each
    /// entry takes about one byte. None if an earlier version wrote the head, in which case any
    /// chunk may have such a target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsettled_chunks: Option<BTreeSet<u32>>,
    /// The warnings and new errors from the comparison of processes.
    #[serde(default, skip_serializing_if = "ProcessFindings::is_empty")]
    pub findings: Box<ProcessFindings>,
}

impl RolloutHead {
    /// The deployment that the rollout changes.
    pub fn deployment_id(&self) -> DeploymentId {
        DeploymentId::new(&self.pipeline, &self.environment)
    }

    /// A number that grows whenever the time of a step starts over: with every batch of changes or
    /// reverts, and with every interruption.
    pub fn clock_starts(&self) -> u64 {
        self.counts.changed + self.counts.reverted + u64::from(self.clearance.interruptions)
    }

    /// The minimum duration of the current step.
    pub fn step_duration(&self) -> Millis {
        let bake = self.clearance.shortened_bake.unwrap_or(self.settings.bake);
        if self.gate == Gate::Bake { bake } else { Millis(0) }
    }

    /// Whether the rollout assigned its release to any target. A release that reached no target is
    /// never quarantined, because the failure was caused by other targets being unavailable.
    pub fn has_tried_release(&self) -> bool {
        self.counts.changed > 0
    }

    /// Whether the rollout's plan is stored, together with the earlier assignments of its targets.
    pub(super) fn has_plan(&self) -> bool {
        self.started_at.is_some()
    }
}

impl Record for RolloutHead {
    const TABLE: Table = Table::Rollouts;
    const HAS_USES: bool = true;

    fn key(&self) -> Key {
        key(self.id.0)
    }

    fn uses(&self) -> Uses {
        let before = self.before_releases.iter().flatten();
        let releases = before.chain(&self.stable).chain([&self.release]).cloned().collect();
        match self.ended_at {
            None => Uses { needed: releases, ..Uses::default() },
            Some(at) => {
                let ended = Some((Archivable::Rollout(self.id), self.pipeline.clone(), at));
                Uses { named: releases, ended, ..Uses::default() }
            }
        }
    }
}

/// An entry in the index of rollouts by pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutByPipeline {
    pub pipeline: PipelineName,
    pub environment: EnvironmentName,
    pub rollout: RolloutId,
}

impl Record for RolloutByPipeline {
    const TABLE: Table = Table::RolloutsByPipeline;

    fn key(&self) -> Key {
        key(self.pipeline.as_str()).then(self.rollout.0)
    }
}

/// The plan of a rollout without its targets, which are in [`RolloutPlanTargets`]. Written when the
/// rollout begins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RolloutPlan {
    pub rollout: RolloutId,
    pub waves: Vec<RolloutPlanWave>,
    pub max_unavailable: u32,
    pub total: u32,
    pub spread_zone: bool,
    /// Number of zones that are kept apart; 0 without `spread_zone`.
    pub zones: u32,
}

/// A wave without its targets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutPlanWave {
    pub region: Option<String>,
    pub max_failures: u32,
    pub steps: Vec<Step>,
}

impl Record for RolloutPlan {
    const TABLE: Table = Table::RolloutPlans;

    fn key(&self) -> Key {
        key(self.rollout.0)
    }
}

/// The part of several sets of targets, such as the waves, that falls into one chunk (a range of
/// target indexes). Each entry pairs the number of a set with its targets in that range.
pub type PlacedChunks = Vec<(u32, TargetChunk)>;

/// The plan's waves and zones for one chunk of targets. Written when the rollout begins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RolloutPlanTargets {
    pub rollout: RolloutId,
    pub chunk: u32,
    /// The targets of each wave, by the wave's index from 0.
    pub waves: PlacedChunks,
    /// The targets of each zone, by the zone's index. Empty without `spread_zone`.
    pub zones: PlacedChunks,
    /// Targets that were assigned a release other than the stable one, by that release's index in
    /// [`RolloutHead::before_releases`].
    pub before: PlacedChunks,
}

impl RolloutPlanTargets {
    /// Targets of the chunk that are planned for a wave, or that were assigned a release other than
    /// the stable one before the rollout.
    pub fn targets(&self) -> RoaringBitmap {
        let chunks = self.waves.iter().chain(&self.before);
        chunks.fold(RoaringBitmap::new(), |all, (_, chunk)| all | chunk.bitmap(self.chunk))
    }
}

impl Record for RolloutPlanTargets {
    const TABLE: Table = Table::RolloutPlanTargets;

    fn key(&self) -> Key {
        key(self.rollout.0).then(self.chunk)
    }
}

/// The sets of a rollout for one chunk of targets. A chunk without a member in any set has no
/// record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RolloutTargets {
    pub rollout: RolloutId,
    pub chunk: u32,
    pub sets: ChunkSets,
    /// Targets that were assigned a release other than the stable one before the rollout.
    #[serde(default, skip_serializing_if = "TargetChunk::is_empty")]
    pub before: TargetChunk,
}

impl RolloutTargets {
    /// Whether `target`, which this chunk covers, is one of
    /// [`Rollout::touched`](super::Rollout::touched).
    pub fn is_touched(&self, target: u32) -> bool {
        [&self.sets.changed, &self.sets.disturbed, &self.before]
            .into_iter()
            .any(|touched| touched.contains(target))
    }
}

impl Record for RolloutTargets {
    const TABLE: Table = Table::RolloutTargets;

    fn key(&self) -> Key {
        targets_key(self.rollout, self.chunk)
    }
}

/// The key of a rollout's chunk of targets.
pub fn targets_key(rollout: RolloutId, chunk: u32) -> Key {
    key(rollout.0).then(chunk)
}

/// An entry in the index, by pipeline, of rollouts that have not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRollout {
    pub pipeline: PipelineName,
    pub rollout: RolloutId,
    pub environment: EnvironmentName,
}

impl OpenRollout {
    /// The entry of `rollout`.
    pub fn of(rollout: &RolloutHead) -> Self {
        let pipeline = rollout.pipeline.clone();
        let environment = rollout.environment.clone();
        Self { pipeline, rollout: rollout.id, environment }
    }

    /// The rollouts that have not ended, however many there are.
    pub fn all<T: ReadTables>(tables: &T) -> Result<Vec<RolloutId>, TablesError> {
        let mut all = Vec::new();
        tables.for_each(Scan::all(), |open: Self| all.push(open.rollout))?;
        Ok(all)
    }
}

impl Record for OpenRollout {
    const TABLE: Table = Table::OpenRollouts;

    fn key(&self) -> Key {
        key(self.pipeline.as_str()).then(self.rollout.0)
    }
}

/// The verdicts of a rollout's gates, and the first failures of its targets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RolloutEvidence {
    pub rollout: RolloutId,
    pub verdicts: Vec<VerdictRecord>,
    /// At most `rollout::FAILURES_KEPT_MAX`.
    pub failures: Vec<FailedTarget>,
}

impl Record for RolloutEvidence {
    const TABLE: Table = Table::RolloutEvidence;

    fn key(&self) -> Key {
        key(self.rollout.0)
    }
}

/// Writes a head and the chunks whose sets changed, and deletes chunks whose sets are all empty. No
/// other function writes a chunk, so [`RolloutHead::unsettled_chunks`] always agrees with the
/// chunks.
pub fn put_head_and_chunks<T: Tables>(
    tables: &mut T,
    mut head: RolloutHead,
    chunks: &[RolloutTargets],
) -> Result<(), TablesError> {
    if let Some(unsettled) = &mut head.unsettled_chunks {
        for record in chunks {
            if record.sets.unsettled().is_empty() {
                unsettled.remove(&record.chunk);
            } else {
                unsettled.insert(record.chunk);
            }
        }
    }

    tables.put(&head)?;
    for record in chunks {
        if record.sets == ChunkSets::default() && record.before.is_empty() {
            tables.delete::<RolloutTargets>(&record.key())?;
        } else {
            tables.put(record)?;
        }
    }
    Ok(())
}

/// Removes all records of a rollout.
pub fn remove<T: Tables>(tables: &mut T, id: RolloutId) -> Result<(), TablesError> {
    let of_rollout = key(id.0);
    if let Some(head) = tables.get::<RolloutHead>(&of_rollout)? {
        tables.delete::<RolloutByPipeline>(&key(head.pipeline.as_str()).then(id.0))?;
    }

    for record in
        tables.scan::<RolloutPlanTargets>(&Scan::prefix(of_rollout.clone()), SCAN_RECORDS_MAX)?
    {
        tables.delete::<RolloutPlanTargets>(&record.key())?;
    }
    for record in
        tables.scan::<RolloutTargets>(&Scan::prefix(of_rollout.clone()), SCAN_RECORDS_MAX)?
    {
        tables.delete::<RolloutTargets>(&record.key())?;
    }

    tables.delete::<RolloutPlan>(&of_rollout)?;
    tables.delete::<RolloutEvidence>(&of_rollout)?;
    tables.delete::<RolloutHead>(&of_rollout)
}

macro_rules! chunk_sets {
    ($($set:ident),*) => {
        /// [`TargetSets`] for one chunk of targets.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
        #[serde(default)]
        #[allow(missing_docs)] // see the fields of `TargetSets`
        pub struct ChunkSets {
            $(#[serde(skip_serializing_if = "TargetChunk::is_empty")] pub $set: TargetChunk,)*
        }

        impl ChunkSets {
            /// Adds the members of this chunk, whose number is `number`, to `sets`.
            pub(super) fn add_to(&self, number: u32, sets: &mut TargetSets) {
                $(sets.$set |= self.$set.bitmap(number);)*
            }
        }

        impl TargetSets {
            /// The members that the chunk `number` covers.
            pub(super) fn chunk(&self, number: u32) -> ChunkSets {
                ChunkSets { $($set: TargetChunk::of(&self.$set, number),)* }
            }

            /// The chunks in which some set differs from `other`'s.
            pub(super) fn moved(&self, other: &Self) -> BTreeSet<u32> {
                let mut moved = BTreeSet::new();
                $(if self.$set != other.$set {
                    moved.extend(chunk_numbers(&(&self.$set ^ &other.$set)));
                })*
                moved
            }
        }
    };
}

chunk_sets!(
    changed,
    down_before,
    disturbed,
    healthy,
    failed,
    accepted,
    not_serving,
    reverted,
    given_up,
    restored,
    restore_failed,
    late,
    left_out,
    interrupted,
    unreached
);

impl ChunkSets {
    /// The targets that are changed, reverted, disturbed or not serving, and are not healthy on the
    /// release that the rollout assigned them. Only these targets can count against
    /// `max_unavailable` or miss the deadline of a rollback.
    fn unsettled(&self) -> TargetChunk {
        let healthy = (self.healthy - self.reverted) | self.restored;
        (self.changed | self.reverted | self.disturbed | self.not_serving) - healthy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_is_unsettled_until_it_is_healthy_on_what_it_was_assigned_last() {
        let sets = TargetSets {
            changed: [0, 1, 2, 3, 4, 5].into(),
            healthy: [1, 2, 3].into(),
            reverted: [2, 3, 6].into(),
            restored: [3].into(),
            disturbed: [1, 4, 7].into(),
            not_serving: [5, 8].into(),
            left_out: [9].into(),
            ..TargetSets::default()
        };
        assert_eq!(Vec::from_iter(sets.chunk(0).unsettled().bitmap(0)), [0, 2, 4, 5, 6, 7, 8]);
    }
}

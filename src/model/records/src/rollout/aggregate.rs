//! Assembles a rollout from its records, and stores it again. Storing writes the head and only
//! those other records that changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Deref, DerefMut},
};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::ids::RolloutId;

use super::{
    EndReason, Evidence, FailedTarget, PlacedChunks, PreviousAssignments, RollbackReason,
    RolloutByPipeline, RolloutEvidence, RolloutHead, RolloutPlan, RolloutPlanTargets,
    RolloutPlanWave, RolloutState, RolloutTargets, TargetSets, Verdict, VerdictRecord, WaveStatus,
    plan::{Plan, PlannedWave},
    record::{put_head_and_chunks, targets_key},
    state::Step,
};
use crate::{
    fleet::chunk::{TargetChunk, chunk_numbers, chunks_of},
    gate::Gate,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};

/// A complete rollout with its plan, targets and verdicts. The rules and the archive use this form,
/// while state splits it into several records.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Rollout {
    pub head: RolloutHead,
    /// Empty until the rollout starts.
    pub plan: Plan,
    /// The targets that were assigned a release other than the stable one when the rollout started.
    pub before: PreviousAssignments,
    pub sets: TargetSets,
    pub verdicts: Vec<VerdictRecord>,
    /// The evidence of the first failures, at most `rollout::FAILURES_KEPT_MAX`.
    pub failures: Vec<FailedTarget>,
}

impl Deref for Rollout {
    type Target = RolloutHead;

    fn deref(&self) -> &RolloutHead {
        &self.head
    }
}

impl DerefMut for Rollout {
    fn deref_mut(&mut self) -> &mut RolloutHead {
        &mut self.head
    }
}

impl Rollout {
    /// A rollout without a plan that has changed nothing yet.
    pub fn new(head: RolloutHead) -> Self {
        Self {
            head,
            plan: Plan::default(),
            before: PreviousAssignments::new(),
            sets: TargetSets::default(),
            verdicts: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// The targets of the current wave among the environment's `members`: those planned for the
    /// wave, and those that earlier waves left out. If left-out targets waited until the end of the
    /// rollout, they would all change at once without being judged.
    pub fn wave_targets(&self, members: &RoaringBitmap) -> RoaringBitmap {
        let (passed, left) =
            self.plan.waves.split_at(self.plan.waves.len().min(self.wave as usize));
        let passed = passed.iter().fold(RoaringBitmap::new(), |all, wave| all | &wave.targets);
        let mut targets = passed & &self.sets.left_out;
        targets |= &self.sets.late;
        if let Some(wave) = left.first() {
            targets |= &wave.targets;
        }
        targets & members
    }

    /// The maximum number of failed targets with which the current wave can pass. Failures in
    /// earlier waves count too.
    pub fn max_failures(&self) -> u64 {
        self.plan.waves.get(self.wave as usize).map_or(0, |wave| u64::from(wave.max_failures))
    }

    /// The targets that a rollback must revert: those that this rollout changed, those that the
    /// preempted rollout had changed, and those that were at risk when this rollout started.
    pub fn touched(&self) -> RoaringBitmap {
        self.before
            .iter()
            .fold(&self.sets.changed | &self.sets.disturbed, |all, (_, targets)| all | targets)
    }

    /// Whether this rollout, or the rollout that it preempted, changed a target.
    pub fn has_moved_targets(&self) -> bool {
        !self.sets.changed.is_empty() || self.before.iter().any(|(_, targets)| !targets.is_empty())
    }

    /// Removes the targets that were already down before the rollout, because the release did not
    /// cause their failures. On a first deploy every target was down before, so none is removed.
    pub fn without_down_before(&self, targets: RoaringBitmap) -> RoaringBitmap {
        if self.stable.is_some() { targets - &self.sets.down_before } else { targets }
    }

    /// The targets that missed the rollback's deadline and are still not back on the stable
    /// release.
    pub fn given_up(&self) -> RoaringBitmap {
        let mut given_up = self.sets.given_up.clone();
        if self.is_rollback_late() {
            given_up |= &self.sets.reverted;
        }
        given_up - &self.sets.restored
    }

    /// Whether the rollout is rolling back and its latest batch has missed the deadline, according
    /// to the elapsed time recorded in state.
    pub fn is_rollback_late(&self) -> bool {
        self.state == RolloutState::RollingBack && self.elapsed > self.settings.rollback_deadline
    }

    /// Whether the rollout is rolling back, or has ended, because of a failing verdict. A verdict
    /// that a person overrode does not count.
    pub fn has_failed_a_gate(&self) -> bool {
        matches!(self.rollback_reason, Some(RollbackReason::Verdict { .. }))
            || matches!(self.end_reason, Some(EndReason::Verdict { .. }))
    }

    /// Progress of the wave `number`, counted from 0.
    pub fn wave_status(&self, number: u32) -> WaveStatus {
        let last = self.verdicts.iter().rfind(|record| record.wave == number);
        // The rollout of an irreversible release continues after a failing verdict, once a person
        // ends the pause that followed the verdict.
        let has_stopped = |record: &VerdictRecord| {
            !self.state.is_forward()
                || self.paused.as_ref().is_some_and(|pause| pause.at <= record.at)
        };
        let failed =
            last.is_some_and(|record| record.verdict == Verdict::Fail && has_stopped(record));
        match self.state {
            _ if failed => WaveStatus::Failed,
            RolloutState::Deployed => WaveStatus::Passed,
            _ if number < self.wave => WaveStatus::Passed,
            state if number == self.wave && state.is_forward() => WaveStatus::Active,
            _ => WaveStatus::Waiting,
        }
    }

    /// The current step of the current wave. None before the rollout is planned.
    pub fn present_step(&self) -> Option<&Step> {
        self.plan.waves.get(self.wave as usize)?.steps.get(self.step as usize)
    }

    /// Whether the current bake was broken off. It begins again when the changed targets are
    /// healthy on the release.
    pub fn is_interrupted(&self) -> bool {
        self.state.is_forward()
            && self.gate == Gate::Convergence
            && self.present_step().is_some_and(|step| step.gate != Gate::Convergence)
    }

    /// Whether the current step is the last of its wave.
    pub fn is_last_step(&self) -> bool {
        let wave = self.plan.waves.get(self.wave as usize);
        wave.is_none_or(|wave| self.step as usize + 1 >= wave.steps.len())
    }

    /// Whether it is a rollback that failed because it reached no target. That ending says nothing
    /// about any release.
    pub fn has_reached_none(&self) -> bool {
        matches!(
            self.end_reason,
            Some(EndReason::Verdict { evidence: Evidence::NoneReached { .. }, .. })
        )
    }

    /// Whether the current wave is the last.
    pub fn is_last_wave(&self) -> bool {
        self.wave as usize + 1 >= self.plan.waves.len()
    }
}

impl Rollout {
    /// Reads the rollout `id`. This reads records for every chunk of its targets.
    pub fn load<T: ReadTables>(tables: &T, id: RolloutId) -> Result<Option<Self>, TablesError> {
        let head: Option<RolloutHead> = tables.get(&key(id.0))?;
        head.map(|head| Self::with_head(tables, head)).transpose()
    }

    /// Reads the rollout whose head is `head`.
    pub fn with_head<T: ReadTables>(tables: &T, head: RolloutHead) -> Result<Self, TablesError> {
        let rollout = Self::without_targets(tables, head)?;
        if !rollout.has_plan() {
            return Ok(rollout);
        }
        let scan = Scan::prefix(key(rollout.id.0));
        Ok(rollout.with_targets(
            &tables.scan(&scan, SCAN_RECORDS_MAX)?,
            &tables.scan(&scan, SCAN_RECORDS_MAX)?,
        ))
    }

    /// Reads a rollout, but fills its plan and sets only with the targets of `chunks`. Before
    /// storing it, the caller may change only the sets of these chunks, and must not change the
    /// plan or `before`.
    pub fn with_chunks<T: ReadTables>(
        tables: &T,
        head: RolloutHead,
        chunks: &BTreeSet<u32>,
    ) -> Result<Self, TablesError> {
        let mut plans = Vec::new();
        let mut sets = Vec::new();
        for chunk in chunks {
            let key = targets_key(head.id, *chunk);
            plans.extend(tables.get::<RolloutPlanTargets>(&key)?);
            sets.extend(tables.get::<RolloutTargets>(&key)?);
        }
        Ok(Self::without_targets(tables, head)?.with_targets(&plans, &sets))
    }

    fn with_targets(mut self, plans: &[RolloutPlanTargets], sets: &[RolloutTargets]) -> Self {
        self.before = self
            .before_releases
            .iter()
            .map(|release| (release.clone(), RoaringBitmap::new()))
            .collect();
        for record in plans {
            let place = |chunks: &PlacedChunks, targets: &mut dyn FnMut(usize, RoaringBitmap)| {
                for (at, chunk) in chunks.iter() {
                    targets(*at as usize, chunk.bitmap(record.chunk));
                }
            };
            let Self { plan, before, .. } = &mut self;
            place(&record.waves, &mut |at, targets| {
                if let Some(wave) = plan.waves.get_mut(at) {
                    wave.targets |= &targets;
                }
            });
            place(&record.zones, &mut |at, targets| {
                if let Some(zone) = plan.zones.get_mut(at) {
                    *zone |= &targets;
                }
            });
            place(&record.before, &mut |at, targets| {
                if let Some((_, all)) = before.get_mut(at) {
                    *all |= &targets;
                }
            });
        }

        for record in sets {
            record.sets.add_to(record.chunk, &mut self.sets);
        }
        self
    }

    /// Like [`Self::with_head`], but leaves the waves and sets empty. Meant for lists, because it
    /// needs only three records however many targets the rollout has.
    pub fn without_targets<T: ReadTables>(
        tables: &T,
        head: RolloutHead,
    ) -> Result<Self, TablesError> {
        let mut rollout = Self::new(head);
        if !rollout.has_plan() {
            return Ok(rollout);
        }
        let id = key(rollout.id.0);
        if let Some(outline) = tables.get::<RolloutPlan>(&id)? {
            rollout.plan = planned(outline);
        }
        if let Some(evidence) = tables.get::<RolloutEvidence>(&id)? {
            rollout.verdicts = evidence.verdicts;
            rollout.failures = evidence.failures;
        }
        Ok(rollout)
    }

    /// Writes the head, and the records that differ from `stored`. `stored` is the rollout as it
    /// was read, or None for a new rollout.
    pub fn store<T: Tables>(
        mut self,
        tables: &mut T,
        stored: Option<&Self>,
    ) -> Result<(), TablesError> {
        let id = self.id;
        if stored.is_none() {
            let RolloutHead { pipeline, environment, .. } = self.head.clone();
            tables.put(&RolloutByPipeline { pipeline, environment, rollout: id })?;
        }

        let nothing = Self::new(self.head.clone());
        let stored = stored.unwrap_or(&nothing);
        self.head.counts = stored.counts.updated(&stored.sets, &self.sets);
        self.head.failures_kept = self.failures.len() as u32;
        self.head.before_releases =
            self.before.iter().map(|(release, _)| release.clone()).collect();

        let before = united(&self.before);
        let stored_before = united(&stored.before);
        let mut moved = self.sets.moved(&stored.sets);
        moved.extend(chunk_numbers(&(&before ^ &stored_before)));

        let record = |chunk| RolloutTargets {
            rollout: id,
            chunk,
            sets: self.sets.chunk(chunk),
            before: TargetChunk::of(&before, chunk),
        };
        put_head_and_chunks(tables, self.head, &Vec::from_iter(moved.into_iter().map(record)))?;
        if stored.plan != self.plan || stored.before != self.before {
            tables.put(&outline(id, &self.plan))?;
            for record in plan_targets(id, &self.plan, &self.before).into_values() {
                tables.put(&record)?;
            }
        }

        if stored.verdicts != self.verdicts || stored.failures != self.failures {
            tables.put(&RolloutEvidence {
                rollout: id,
                verdicts: self.verdicts,
                failures: self.failures,
            })?;
        }
        Ok(())
    }
}

/// The targets of all releases in `before`.
fn united(before: &PreviousAssignments) -> RoaringBitmap {
    before.iter().fold(RoaringBitmap::new(), |all, (_, targets)| all | targets)
}

fn outline(rollout: RolloutId, plan: &Plan) -> RolloutPlan {
    let wave = |wave: &PlannedWave| RolloutPlanWave {
        region: wave.region.clone(),
        max_failures: wave.max_failures,
        steps: wave.steps.clone(),
    };
    RolloutPlan {
        rollout,
        waves: plan.waves.iter().map(wave).collect(),
        max_unavailable: plan.max_unavailable,
        total: plan.total,
        spread_zone: plan.spread_zone,
        zones: plan.zones.len() as u32,
    }
}

/// The plan of `outline`, with empty waves and zones.
fn planned(outline: RolloutPlan) -> Plan {
    let wave = |wave: RolloutPlanWave| PlannedWave {
        targets: RoaringBitmap::new(),
        region: wave.region,
        max_failures: wave.max_failures,
        steps: wave.steps,
    };
    Plan {
        waves: outline.waves.into_iter().map(wave).collect(),
        max_unavailable: outline.max_unavailable,
        total: outline.total,
        spread_zone: outline.spread_zone,
        zones: vec![RoaringBitmap::new(); outline.zones as usize],
    }
}

/// The records of a plan's targets, by chunk.
fn plan_targets(
    rollout: RolloutId,
    plan: &Plan,
    before: &PreviousAssignments,
) -> BTreeMap<u32, RolloutPlanTargets> {
    let mut records: BTreeMap<u32, RolloutPlanTargets> = BTreeMap::new();
    let mut place = |at: usize,
                     targets: &RoaringBitmap,
                     of: fn(&mut RolloutPlanTargets) -> &mut PlacedChunks| {
        for (number, chunk) in chunks_of(targets) {
            let record = records.entry(number).or_insert_with(|| RolloutPlanTargets {
                rollout,
                chunk: number,
                waves: Vec::new(),
                zones: Vec::new(),
                before: Vec::new(),
            });
            of(record).push((at as u32, chunk));
        }
    };

    for (at, wave) in plan.waves.iter().enumerate() {
        place(at, &wave.targets, |record| &mut record.waves);
    }
    for (at, zone) in plan.zones.iter().enumerate() {
        place(at, zone, |record| &mut record.zones);
    }
    for (at, (_, targets)) in before.iter().enumerate() {
        place(at, targets, |record| &mut record.before);
    }
    records
}

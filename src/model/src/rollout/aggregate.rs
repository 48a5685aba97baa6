//! A rollout, assembled from its records. Storing it writes its head and the records that changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Deref, DerefMut},
};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};

use crate::{
    fleet::chunk::{TargetChunk, chunk_numbers, chunks_of},
    ids::RolloutId,
    rollout::{
        EndReason, FailedTarget, PreviousAssignments, RollbackReason, RolloutByPipeline,
        RolloutEvidence, RolloutHead, RolloutPlan, RolloutPlanTargets, RolloutPlanWave,
        RolloutState, RolloutTargets, TargetSets, Verdict, VerdictRecord, WaveStatus,
        plan::{Plan, PlannedWave, Step},
        record::{PlacedChunks, put_head_and_chunks, targets_key},
    },
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};

/// A rollout with its plan, targets and verdicts, as the rules use it and the archive keeps it.
/// State keeps it in several records.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Rollout {
    pub head: RolloutHead,
    /// Empty before it begins.
    pub plan: Plan,
    /// Assignments from before it began, where they were not the stable release.
    pub before: PreviousAssignments,
    pub sets: TargetSets,
    pub verdicts: Vec<VerdictRecord>,
    /// The evidence of the first failures, at most [`crate::rollout::FAILURES_KEPT_MAX`].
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

    /// The targets of the present wave among the environment's `members`: those planned for it, and
    /// those that earlier waves left out. Were these left to the end, they would all change at
    /// once, and unjudged.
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

    /// The most failed targets, of this wave and the earlier ones, with which the present wave
    /// passes.
    pub fn max_failures(&self) -> u64 {
        self.plan.waves.get(self.wave as usize).map_or(0, |wave| u64::from(wave.max_failures))
    }

    /// The targets to revert when it goes back: those that it changed, those that the rollout which
    /// it preempted had changed, and those that were at risk when it began.
    pub fn touched(&self) -> RoaringBitmap {
        self.before
            .iter()
            .fold(&self.sets.changed | &self.sets.disturbed, |all, (_, targets)| all | targets)
    }

    /// Whether it, or the rollout that it preempted, changed a target.
    pub fn has_moved_targets(&self) -> bool {
        !self.sets.changed.is_empty() || self.before.iter().any(|(_, targets)| !targets.is_empty())
    }

    /// `targets` without those that were down before, whose failures are not the release's. On a
    /// first deploy every target was down before, so all of them count.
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

    /// Whether it rolls back, and its last step has missed its deadline by the time that state
    /// records.
    pub(crate) fn is_rollback_late(&self) -> bool {
        self.state == RolloutState::RollingBack && self.elapsed > self.settings.rollback_deadline
    }

    /// Whether a failing verdict is the reason why it goes back or has ended. One that a person
    /// overrode is not.
    pub fn has_failed_a_gate(&self) -> bool {
        matches!(self.rollback_reason, Some(RollbackReason::Verdict { .. }))
            || matches!(self.end_reason, Some(EndReason::Verdict { .. }))
    }

    /// Progress of the wave `number`, counted from 0.
    pub fn wave_status(&self, number: u32) -> WaveStatus {
        let last = self.verdicts.iter().rfind(|record| record.wave == number);
        // An irreversible release goes on after a failing verdict once a person ends the pause that
        // it was in since.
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

    /// The present step of the present wave. None before the rollout is planned.
    pub fn present_step(&self) -> Option<&Step> {
        self.plan.waves.get(self.wave as usize)?.steps.get(self.step as usize)
    }

    /// Whether the present wave is the last.
    pub fn is_last_wave(&self) -> bool {
        self.wave as usize + 1 >= self.plan.waves.len()
    }
}

impl Rollout {
    /// Reads the rollout `id` with a record for each chunk of its targets.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn load<T: ReadTables>(tables: &T, id: RolloutId) -> Result<Option<Self>, TablesError> {
        let head: Option<RolloutHead> = tables.get(&key(id.0))?;
        head.map(|head| Self::with_head(tables, head)).transpose()
    }

    /// Reads the rollout whose head is `head`.
    ///
    /// # Errors
    /// When state cannot be read.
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

    /// The same with only the targets of `chunks` in its plan and sets. Until it is stored, only
    /// the sets of these chunks may change: not its plan, nor `before`.
    pub(crate) fn with_chunks<T: ReadTables>(
        tables: &T,
        head: RolloutHead,
        chunks: &BTreeSet<u32>,
    ) -> Result<Self, TablesError> {
        let (mut plans, mut sets) = (Vec::new(), Vec::new());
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
                chunks
                    .iter()
                    .for_each(|(at, chunk)| targets(*at as usize, chunk.bitmap(record.chunk)));
            };
            let Self { plan, before, .. } = &mut self;
            place(&record.waves, &mut |at, targets| {
                plan.waves.get_mut(at).into_iter().for_each(|wave| wave.targets |= &targets)
            });
            place(&record.zones, &mut |at, targets| {
                plan.zones.get_mut(at).into_iter().for_each(|zone| *zone |= &targets)
            });
            place(&record.before, &mut |at, targets| {
                before.get_mut(at).into_iter().for_each(|(_, all)| *all |= &targets)
            });
        }
        for record in sets {
            record.sets.add_to(record.chunk, &mut self.sets);
        }
        self
    }

    /// Like [`Self::with_head`], with empty waves and sets, for lists: three records, however many
    /// targets it has.
    ///
    /// # Errors
    /// When state cannot be read.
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
            (rollout.verdicts, rollout.failures) = (evidence.verdicts, evidence.failures);
        }
        Ok(rollout)
    }

    /// Writes the head, and the records that differ from `stored`, the rollout as it was read. None
    /// for a new one.
    ///
    /// # Errors
    /// When state cannot be written.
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
        let (before, stored_before) = (united(&self.before), united(&stored.before));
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
    plan.waves
        .iter()
        .enumerate()
        .for_each(|(at, wave)| place(at, &wave.targets, |record| &mut record.waves));
    plan.zones
        .iter()
        .enumerate()
        .for_each(|(at, zone)| place(at, zone, |record| &mut record.zones));
    before
        .iter()
        .enumerate()
        .for_each(|(at, (_, targets))| place(at, targets, |record| &mut record.before));
    records
}

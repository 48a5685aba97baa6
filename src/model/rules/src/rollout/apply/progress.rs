//! Updates running rollouts from the reports of their targets. A batch of reports costs one write
//! for each rollout, and one for each chunk of targets in which something changed.

use std::collections::{BTreeMap, btree_map::Entry};

use swell_records::{
    event::{DataKey, EventKind},
    fleet::{
        chunk::{TargetChunk, chunk_of},
        observation::{AssignedBy, Observation, Progress as Observed, observation_key},
    },
    rejection::RuleError,
    rollout::{
        Evidence, FAILURES_KEPT_MAX, FailedTarget, FailureCause, OpenRollout, Purpose,
        RollbackReason, Rollout, RolloutEvidence, RolloutHead, RolloutState, RolloutTargets,
        record::{put_head_and_chunks, targets_key},
    },
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};
use swell_values::{
    ids::{PipelineName, RolloutId},
    subject::Subject,
    units::Timestamp,
};

use crate::context::Context;

/// The rollouts that a batch of reports affects.
#[derive(Default)]
pub(crate) struct Progress {
    /// The running rollouts of each pipeline, at most one for each environment.
    pipelines: BTreeMap<PipelineName, Vec<RolloutId>>,
    rollouts: BTreeMap<RolloutId, AtWork>,
}

/// A running rollout, with those of its records that the batch has read so far.
struct AtWork {
    head: RolloutHead,
    /// The chunks by number. None for a chunk that has no targets of the rollout.
    chunks: BTreeMap<u32, Option<Chunk>>,
    /// Loaded only when the first failure is added.
    evidence: Option<RolloutEvidence>,
    has_new_failure: bool,
    is_counted: bool,
}

struct Chunk {
    targets: RolloutTargets,
    is_changed: bool,
}

impl Progress {
    /// Counts a report in the running rollout of its deployment.
    pub fn observe<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        observation: &Observation,
        has_rebooted: bool,
    ) -> Result<(), RuleError> {
        let pipeline = &observation.report.pipeline;
        if !self.pipelines.contains_key(pipeline) {
            let mut at_work = Vec::new();
            for open in context
                .tables
                .scan::<OpenRollout>(&Scan::prefix(key(pipeline.as_str())), SCAN_RECORDS_MAX)?
            {
                let head = context.rollout_head(open.rollout)?;
                if head.state != RolloutState::Blocked {
                    at_work.push(head.id);
                    let at_work = AtWork {
                        head,
                        chunks: BTreeMap::new(),
                        evidence: None,
                        has_new_failure: false,
                        is_counted: false,
                    };
                    self.rollouts.insert(open.rollout, at_work);
                }
            }
            self.pipelines.insert(pipeline.clone(), at_work);
        }

        for id in self.pipelines.get(pipeline).into_iter().flatten() {
            if let Some(rollout) = self.rollouts.get_mut(id)
                && rollout.head.environment == observation.report.environment
            {
                rollout.observe(context.tables, observation, has_rebooted, context.at)?;
            }
        }
        Ok(())
    }

    /// Writes the rollouts that changed.
    pub fn save<T: Tables>(self, context: &mut Context<'_, T>) -> Result<(), RuleError> {
        for AtWork { mut head, chunks, evidence, has_new_failure, is_counted } in
            self.rollouts.into_values()
        {
            if !is_counted {
                continue;
            }
            let event = context.event(Subject::Rollout(head.id), EventKind::RolloutProgressed);
            event
                .data(DataKey::Changed, head.counts.changed)
                .data(DataKey::Healthy, head.counts.healthy)
                .data(DataKey::Failed, head.counts.failed);
            if head.state == RolloutState::RollingBack {
                event.data(DataKey::Restored, head.counts.restored);
            }

            head.revision = context.index;
            let changed = chunks
                .into_values()
                .flatten()
                .filter(|chunk| chunk.is_changed)
                .map(|chunk| chunk.targets);
            put_head_and_chunks(context.tables, head, &Vec::from_iter(changed))?;
            if let Some(evidence) = evidence
                && has_new_failure
            {
                context.tables.put(&evidence)?;
            }
        }
        Ok(())
    }
}

impl AtWork {
    fn observe<T: ReadTables>(
        &mut self,
        tables: &T,
        observation: &Observation,
        has_rebooted: bool,
        at: Timestamp,
    ) -> Result<(), TablesError> {
        let number = chunk_of(observation.target);
        let chunk = match self.chunks.entry(number) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let targets: Option<RolloutTargets> =
                    tables.get(&targets_key(self.head.id, number))?;
                new.insert(targets.map(|targets| Chunk { targets, is_changed: false }))
            }
        };

        let Some(chunk) =
            chunk.as_mut().filter(|chunk| chunk.targets.is_touched(observation.target))
        else {
            return Ok(());
        };
        let is_recovered = self.head.purpose == Purpose::Rollback
            && chunk.targets.sets.disturbed.contains(observation.target)
            && observation.report.progress == Observed::Healthy
            && is_last_step(tables, self.head.id, observation)?;
        let mut counted = count(&mut self.head, &mut chunk.targets, observation, is_recovered);
        if has_rebooted && chunk.targets.sets.changed.contains(observation.target) {
            counted.is_changed |= chunk.targets.sets.interrupted.set(observation.target, true);
        }

        chunk.is_changed |= counted.is_changed;
        self.is_counted |= counted.is_changed;
        // A stall must not stay on record as the cause of a later failure.
        if counted.is_failed
            && !observation.report.is_stalled()
            && let Some(failure) = observation.report.failure.clone()
        {
            let target = observation.target;
            let reverting = counted.is_reverting;
            self.is_counted |=
                self.add_failure(tables, FailedTarget { target, reverting, failure, at })?;
        }
        Ok(())
    }

    /// Records a failure, unless [`FAILURES_KEPT_MAX`] are recorded already or the same target has
    /// already failed in the same direction (forward or reverting). Returns whether the failure was
    /// recorded.
    fn add_failure<T: ReadTables>(
        &mut self,
        tables: &T,
        failed: FailedTarget,
    ) -> Result<bool, TablesError> {
        if self.head.failures_kept as usize >= FAILURES_KEPT_MAX {
            return Ok(false);
        }
        let id = self.head.id;
        if self.evidence.is_none() {
            self.evidence = tables.get(&key(id.0))?;
        }

        let evidence = self.evidence.get_or_insert_with(|| RolloutEvidence {
            rollout: id,
            verdicts: Vec::new(),
            failures: Vec::new(),
        });
        if evidence
            .failures
            .iter()
            .any(|kept| kept.target == failed.target && kept.reverting == failed.reverting)
        {
            return Ok(false);
        }

        evidence.failures.push(failed);
        self.has_new_failure = true;
        self.head.failures_kept = evidence.failures.len() as u32;
        Ok(true)
    }
}

/// Keeps the last probe and output of targets that are still starting when `rollout` misses its
/// deadline. They have reported no failure yet, and going back replaces their reports.
pub(super) fn keep_slow_starts<T: ReadTables>(
    tables: &T,
    rollout: &mut Rollout,
    reason: &RollbackReason,
) -> Result<(), TablesError> {
    let RollbackReason::Verdict { evidence, .. } = reason else { return Ok(()) };
    let is_overdue = matches!(
        evidence,
        Evidence::TooManyFailures { cause: Some(FailureCause::Deadline(_)), .. }
            | Evidence::NoneHealthy { cause: Some(FailureCause::Deadline(_)), .. }
            | Evidence::UnavailabilityExhausted { .. }
    );
    if !is_overdue {
        return Ok(());
    }

    // A machine that rebooted is slow for a reason of its own.
    let sets = &rollout.sets;
    let slow = &sets.changed - &sets.healthy - &sets.failed - &sets.interrupted;
    for target in slow.iter().take(FAILURES_KEPT_MAX.saturating_sub(rollout.failures.len())) {
        let seen: Option<Observation> =
            tables.get(&observation_key(&rollout.deployment_id(), target))?;
        if let Some(Observation { report, at, .. }) = seen
            && report.assigned_by == Some(AssignedBy::Change(rollout.id))
            && let Some(failure) = report.failure.filter(|failure| failure.service.is_some())
            && !rollout.failures.iter().any(|kept| kept.target == target)
        {
            rollout.failures.push(FailedTarget { target, reverting: false, failure, at });
        }
    }
    Ok(())
}

/// Whether the report answers the last step that assigned a release to its target, among the steps
/// of the rollouts that the rollout `id` preempted.
fn is_last_step<T: ReadTables>(
    tables: &T,
    id: RolloutId,
    observation: &Observation,
) -> Result<bool, TablesError> {
    let assigned_by = observation.report.assigned_by;
    let mut preempted = match assigned_by {
        Some(
            AssignedBy::Change(rollout)
            | AssignedBy::Revert(rollout)
            | AssignedBy::TakeOver(rollout),
        ) => rollout,
        Some(AssignedBy::Restart(_)) | None => return Ok(false),
    };

    // Follow the chain of preempted rollouts. Each was preempted by one with a higher id.
    while preempted < id {
        let targets: Option<RolloutTargets> =
            tables.get(&targets_key(preempted, chunk_of(observation.target)))?;
        let last = targets.and_then(|RolloutTargets { sets, .. }| match observation.target {
            target if sets.reverted.contains(target) => Some(AssignedBy::Revert(preempted)),
            target => sets.changed.contains(target).then_some(AssignedBy::Change(preempted)),
        });
        let head: Option<RolloutHead> = tables.get(&key(preempted.0))?;
        if last.is_some() && last != assigned_by {
            return Ok(false);
        }
        let Some(next) = head.and_then(|head| head.preempted_by) else {
            return Ok(false);
        };
        preempted = next;
    }
    Ok(preempted == id)
}

/// The effect of a report on a rollout.
struct Counted {
    /// Whether the target entered or left a set.
    is_changed: bool,
    /// Whether the target reports a failure of the release that it is assigned.
    is_failed: bool,
    /// Whether the target was reverted.
    is_reverting: bool,
}

/// Moves the target between the rollout's sets according to its report. `is_recovered` means that a
/// preempted rollout left the target at risk, and that the target is now healthy on the release
/// that the preempted rollout assigned.
fn count(
    head: &mut RolloutHead,
    targets: &mut RolloutTargets,
    observation: &Observation,
    is_recovered: bool,
) -> Counted {
    let target = observation.target;
    let report = &observation.report;
    let sets = &mut targets.sets;
    let mut is_changed = false;
    let mut set = |chunk: &mut TargetChunk, is_member: bool| {
        let is_other = chunk.set(target, is_member);
        is_changed |= is_other;
        is_other
    };
    set(&mut sets.not_serving, !report.serving);

    let is_reverting = sets.reverted.contains(target);
    let step = if is_reverting { AssignedBy::Revert(head.id) } else { AssignedBy::Change(head.id) };
    // Compare steps rather than releases, because an outdated report may name the same release.
    let is_answer = report.assigned_by == Some(step);
    let is_failed = is_answer && report.progress.is_failing();
    if is_reverting {
        // Without a stable release, a target stops or returns to what it ran before a restore.
        let stops = head.stable.is_none() && report.release.is_none();
        let restored = if stops { Observed::Stopped } else { Observed::Healthy };
        let restored = is_answer && report.progress == restored;
        if set(&mut sets.restored, restored) {
            recount(&mut head.counts.restored, restored);
        }
        if restored {
            // The target is restored, so its failures count from now on.
            set(&mut sets.down_before, false);
            set(&mut sets.given_up, false);
        }
        set(&mut sets.restore_failed, is_failed);
    } else if sets.changed.contains(target) {
        let healthy = is_answer && report.progress == Observed::Healthy;
        if set(&mut sets.healthy, healthy) {
            recount(&mut head.counts.healthy, healthy);
        }
        if healthy {
            // The target has been healthy, so its failures count from now on.
            set(&mut sets.down_before, false);
            set(&mut sets.accepted, false);
        }
        if set(&mut sets.failed, is_failed) {
            recount(&mut head.counts.failed, is_failed);
        }
    } else if report.progress == Observed::Healthy {
        set(&mut sets.down_before, false);
        // The second condition matches a straggler that has reached the stable release.
        if is_recovered || head.purpose == Purpose::Deploy && report.release == head.stable {
            set(&mut sets.disturbed, false);
        }
    }
    Counted { is_changed, is_failed, is_reverting }
}

/// Increments `count` if `is_more`, and decrements it otherwise.
fn recount(count: &mut u64, is_more: bool) {
    *count = if is_more { *count + 1 } else { count.saturating_sub(1) };
}

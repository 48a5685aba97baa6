//! Invariant 4, counted from the reports of targets: how many are unavailable because of rollouts,
//! forward and back. Counted by environment and pipeline, since targets stay unavailable when
//! another rollout takes the place of the one that made them so.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;

use super::{Check, Checks};
use crate::simulation::{history::History, state};
use crate::{
    apply::Applied,
    change::Change,
    fleet::{
        Target,
        observation::{AssignedBy, Progress, Report},
    },
    ids::{EnvironmentName, PipelineName, TargetName},
    pipeline_file::Start,
    release::{Release, release_key},
    rollout::{Rollout, RolloutState},
    tables::{ReadTables, key},
    units::Timestamp,
};

pub(super) type Place = (EnvironmentName, PipelineName);

/// Targets of an environment that rollouts of a pipeline disturbed.
#[derive(Default)]
pub(super) struct Disturbance {
    /// The last step that assigned a target its release.
    steps: BTreeMap<u32, AssignedBy>,
    /// Targets that served when they were changed or reverted, or failed since, and that have not
    /// been healthy since.
    disturbed: RoaringBitmap,
    /// Targets that did not serve when they were first touched, and that have not been healthy
    /// since.
    pub(super) free: RoaringBitmap,
    /// Of `disturbed`: the old instance serves until the new one does.
    beside: RoaringBitmap,
    /// Targets that have answered their last step: their later reports take it into account,
    /// whatever they answer.
    answered: RoaringBitmap,
    /// Targets that missed the deadline of the rollback at work, and that have not been healthy
    /// since. Not in `disturbed`.
    overdue: RoaringBitmap,
    /// The step by which targets went back last, and the end of its deadline.
    reverting: Option<(AssignedBy, Timestamp)>,
}

impl Disturbance {
    /// Takes the reverted targets that are not back as overdue, if their deadline has passed at
    /// `now`.
    fn apply_deadline(&mut self, now: Timestamp) {
        if let Some((step, _)) = self.reverting.take().filter(|(_, deadline)| now > *deadline) {
            self.overdue.extend(
                self.disturbed.iter().filter(|target| self.steps.get(target) == Some(&step)),
            );
            self.disturbed -= &self.overdue;
        }
    }
}

pub(super) fn place_of(rollout: &Rollout) -> Place {
    (rollout.environment.clone(), rollout.pipeline.clone())
}

impl Checks {
    /// Counts a new report of `target` for the open rollouts.
    pub(super) fn count_disturbed(&mut self, open: &[Rollout], target: u32, report: &Report) {
        for rollout in open.iter().filter(|rollout| rollout.pipeline == report.pipeline) {
            let Some(book) = self.disturbances.get_mut(&place_of(rollout)) else { continue };
            let Some(step) = book.steps.get(&target) else { continue };
            let is_answer = answers(report, *step);
            if is_answer {
                book.answered.insert(target);
            }
            if !rollout.touched().contains(target) && !book.disturbed.contains(target) {
                continue;
            }
            if !report.serving || is_answer && report.progress == Progress::Healthy {
                book.beside.remove(target);
            }
            match report.progress {
                Progress::Healthy if is_answer => {
                    book.disturbed.remove(target);
                    book.overdue.remove(target);
                    book.free.remove(target);
                }
                // The step was of a rollout that was preempted since, so that no report answers it
                // any more.
                Progress::Healthy
                    if report.assigned_by.is_none() && book.answered.contains(target) =>
                {
                    book.disturbed.remove(target);
                    book.beside.remove(target);
                }
                Progress::Healthy => {}
                _ if book.free.contains(target) || book.overdue.contains(target) => {}
                _ => drop(book.disturbed.insert(target)),
            }
        }
    }

    /// Checks that a step makes no more targets unavailable than allowed. In a rollback, targets
    /// that missed the deadline do not count.
    pub(super) fn availability(
        &mut self,
        history: &History,
        rollout: &Rollout,
        step: AssignedBy,
        targets: &RoaringBitmap,
    ) -> Check {
        let goes_back = step == AssignedBy::Revert(rollout.id);
        let mut book = self.disturbances.remove(&place_of(rollout)).unwrap_or_default();
        let now = history.world.now;
        book.apply_deadline(now);
        book.reverting =
            goes_back.then_some((step, Timestamp(now.0 + rollout.settings.rollback_deadline.0)));
        let mut costs = false;
        let stragglers = self.caught_up.get(&place_of(rollout));
        for target in targets {
            // It was told to stop what it serves before the rollout began.
            let is_following = book.steps.insert(target, step).is_none()
                && stragglers.is_some_and(|stragglers| stragglers.contains(target))
                && rollout.stable.as_ref().is_some_and(|stable| !self.said_healthy(stable, target));
            book.answered.remove(target);
            if self.said(&rollout.pipeline, target).is_some_and(|said| said.serving) {
                book.free.remove(target);
                let is_stopping = book.disturbed.insert(target) | book.beside.remove(target);
                if is_stopping && !rollout.settings.in_place {
                    book.beside.insert(target);
                }
                costs |= is_stopping && !is_following && !(goes_back && self.lost.contains(target));
            } else if !book.disturbed.contains(target) {
                book.free.insert(target);
            }
        }
        let out_of_reach = if goes_back {
            self.lost.clone()
        } else {
            // For example targets that were cordoned when the rollout was planned.
            let unplanned = &book.disturbed
                - self.waves[&rollout.id].iter().fold(RoaringBitmap::new(), |all, wave| all | wave);
            (history.cordoned() | &self.lost | unplanned) - &rollout.sets.changed
        };
        let disturbed = (&(&book.disturbed - &book.beside) - out_of_reach)
            & history.members(&rollout.environment);
        self.disturbances.insert(place_of(rollout), book);
        if !costs || !rollout.settings.in_place || goes_back && rollout.stable.is_none() {
            return Ok(());
        }
        let most = if goes_back {
            rollout.settings.rollback_max_unavailable
        } else {
            rollout.plan.max_unavailable
        };
        within(history, rollout, if goes_back { "back" } else { "forward" }, &disturbed, most)
    }

    /// Hands what a preempted rollout disturbed to `rollout`, which has begun.
    pub(super) fn take_over(&mut self, history: &History, rollout: &Rollout) {
        let Some(book) = self.disturbances.get_mut(&place_of(rollout)) else { return };
        book.apply_deadline(history.world.now);
        // They were told to stop what they serve, and may do so at any moment.
        let overdue = std::mem::take(&mut book.overdue);
        if rollout.settings.batched {
            book.disturbed |= overdue;
        }
        // Their old instances stay until new ones serve, whenever they hear of their steps.
        book.answered |= &book.beside;
        // They serve, and were assigned the stable release once more: should they fail, it is no
        // other release's doing.
        let is_of_stable = |id| Some(&history.rollout(id).release) == rollout.stable.as_ref();
        let is_unmoved = |target: &u32| matches!(book.steps.get(target), Some(AssignedBy::Change(id)) if is_of_stable(*id));
        let unmoved: RoaringBitmap = book.beside.iter().filter(is_unmoved).collect();
        book.disturbed -= &unmoved;
        book.beside -= unmoved;
        // One that returns to the environment follows the stable release, as any that joins.
        let members = history.members(&rollout.environment);
        book.steps.retain(|target, _| members.contains(*target));
        book.disturbed &= members;
    }

    /// Checks that a step of stragglers makes no more targets unavailable than allowed, without
    /// those that missed the deadline.
    pub(super) fn catching_up(
        &mut self,
        history: &History,
        place: &Place,
        targets: &RoaringBitmap,
        given_up: &RoaringBitmap,
    ) -> Check {
        let (environment, pipeline) = place;
        let deployment = state::deployment(&history.world.tables, environment, pipeline).unwrap();
        let stable = deployment.stable.ok_or_else(|| {
            format!("4: {targets:?} follow, and {environment} has no stable release")
        })?;
        let mut late = self.caught_up.remove(place).unwrap_or_default() - given_up;
        let healthy: RoaringBitmap =
            late.iter().filter(|target| self.said_healthy(&stable, *target)).collect();
        late -= healthy;
        let serves = |target: &u32| self.said(pipeline, *target).is_some_and(|said| said.serving);
        let stopping: RoaringBitmap = targets.iter().filter(serves).collect();
        late |= &stopping;
        // A step forgets those that have left. Should one return, it follows the stable release as
        // any that joins.
        let members = history.members(environment);
        late &= &members;
        self.caught_up.insert(place.clone(), late.clone());
        let unavailable = late - &self.lost;
        let release: Release = history.world.get(release_key(&stable));
        let most = release
            .file
            .deploy_to(environment)
            .max_unavailable
            .rounded_down(members.len() as u32)
            .max(1);
        if !stopping.is_empty() && unavailable.len() > u64::from(most) {
            return Err(format!(
                "4: stragglers of {pipeline} in {environment} disturb {unavailable:?}, and {most} may be"
            ));
        }
        Ok(())
    }

    /// Counts a target that was uncordoned as a step of stragglers, where it follows the stable
    /// release at once and so stops what it serves.
    pub(super) fn uncordoned(
        &mut self,
        history: &History,
        name: &TargetName,
        applied: &Applied,
    ) -> Check {
        let Some(target) = state::target_number(&history.world.tables, name) else { return Ok(()) };
        for change in &applied.changes {
            let Change::Deployment(deployment) = change else { continue };
            let Some(stable) = &deployment.stable else { continue };
            let place = (deployment.environment.clone(), deployment.pipeline.clone());
            let before = self
                .desired
                .get(&target)
                .and_then(|desired| desired.get(&place.1))
                .map(|desired| &desired.release);
            let serves = self
                .said(&place.1, target)
                .filter(|said| said.serving)
                .and_then(|said| said.release.as_ref());
            let is_freed = !deployment.retained.iter().any(|(_, targets)| targets.contains(target));
            let is_stopped =
                is_freed && serves.is_some() && serves == before && serves != Some(stable);
            let release: Release = history.world.get(release_key(stable));
            let in_place =
                release.file.service.values().any(|service| service.start == Start::InPlace);
            if is_stopped && in_place && history.members(&place.0).contains(target) {
                self.catching_up(
                    history,
                    &place,
                    &RoaringBitmap::from([target]),
                    &RoaringBitmap::new(),
                )?;
            }
        }
        Ok(())
    }

    /// Forgets the targets that `rollout` disturbed, once it has ended and none took its place:
    /// they do not count for the next one.
    pub(super) fn forget_disturbed(&mut self, rollout: &Rollout) {
        if rollout.state != RolloutState::Canceled {
            self.caught_up.remove(&place_of(rollout));
        }
        self.disturbances.remove(&place_of(rollout));
    }
}

/// Whether the agent knew of `step` when it made the report.
fn answers(report: &Report, step: AssignedBy) -> bool {
    match (report.assigned_by, step) {
        (
            Some(AssignedBy::TakeOver(later)),
            AssignedBy::Change(earlier) | AssignedBy::Revert(earlier),
        ) => later > earlier,
        (answered, _) => answered == Some(step),
    }
}

fn within(
    history: &History,
    rollout: &Rollout,
    direction: &str,
    disturbed: &RoaringBitmap,
    most: u32,
) -> Check {
    if disturbed.len() > u64::from(most) {
        return Err(format!(
            "4: {} going {direction} disturbs {disturbed:?}, and {most} may be",
            rollout.id
        ));
    }
    let zone = |index: u32| {
        history.world.tables.get::<Target>(&key(index)).unwrap().map(|target| target.info.zone)
    };
    let zones: BTreeSet<String> = disturbed.iter().filter_map(zone).collect();
    if rollout.plan.spread_zone && zones.len() > 1 {
        return Err(format!(
            "4: {} going {direction} disturbs the zones {zones:?} at once",
            rollout.id
        ));
    }
    Ok(())
}

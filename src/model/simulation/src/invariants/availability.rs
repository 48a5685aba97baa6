//! Invariant 4: rollouts and rollbacks make no more targets unavailable than allowed, according to
//! the targets' reports.
//!
//! The count is kept by environment and pipeline, not by rollout. A target stays unavailable when
//! another rollout replaces the rollout that made it so.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use swell_pipeline_file::Start;
use swell_records::{
    change::Change,
    fleet::{
        Target,
        observation::{AssignedBy, Progress, Report},
    },
    release::{Release, release_key},
    rollout::{Rollout, RolloutState},
    tables::{ReadTables, key},
};
use swell_rules::context::Applied;
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName, TargetName},
    units::Timestamp,
};

use super::{Check, Checks};
use crate::{history::History, state};

pub(super) type Place = (EnvironmentName, PipelineName);

/// The targets of an environment that a pipeline's rollouts have made unavailable.
#[derive(Clone, Default)]
pub(super) struct Disturbance {
    /// The last step that assigned a target its release.
    steps: BTreeMap<u32, AssignedBy>,
    /// Targets that were serving when they were changed or reverted, or that failed later, and that
    /// have not been healthy since.
    disturbed: RoaringBitmap,
    /// Targets that were not serving when they were first touched, and that have not been healthy
    /// since.
    pub(super) free: RoaringBitmap,
    /// The subset of `disturbed` on which the old instance keeps serving until the new one serves.
    beside: RoaringBitmap,
    /// Targets that have answered their last step. Their later reports reflect that step, whichever
    /// step those reports name.
    answered: RoaringBitmap,
    /// Targets that missed the deadline of the running rollback, and that have not been healthy
    /// since. They are not in `disturbed`.
    overdue: RoaringBitmap,
    /// The last step that reverted targets, and the time at which its deadline expires.
    reverting: Option<(AssignedBy, Timestamp)>,
}

impl Disturbance {
    /// Marks the reverted targets that have not recovered as overdue, if their deadline has passed
    /// at `now`.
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
        for rollout in
            open.iter().filter(|rollout| rollout.deployment_id() == report.deployment_id())
        {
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
                // The step belonged to a rollout that has since been preempted, so no report
                // answers it any more.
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
            // A straggler may already have been told to stop its serving instance before the
            // rollout began.
            let is_following = book.steps.insert(target, step).is_none()
                && stragglers.is_some_and(|stragglers| stragglers.contains(target))
                && rollout
                    .stable
                    .as_ref()
                    .is_some_and(|stable| !self.said_healthy(&rollout.environment, stable, target));
            book.answered.remove(target);
            if self.said(&rollout.deployment_id(), target).is_some_and(|said| said.serving) {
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
            // Some disturbed targets are in no wave, for example those that were cordoned when the
            // rollout was planned.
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

    /// Transfers the targets that a preempted rollout disturbed to `rollout`, which has just begun.
    pub(super) fn take_over(&mut self, history: &History, rollout: &Rollout) {
        let Some(book) = self.disturbances.get_mut(&place_of(rollout)) else { return };
        book.apply_deadline(history.world.now);
        // Overdue targets were told to stop their serving instances, and may do so at any moment.
        let overdue = std::mem::take(&mut book.overdue);
        if rollout.settings.batched {
            book.disturbed |= overdue;
        }

        // Targets that start the new instance beside the old one keep the old instance until the
        // new one serves, no matter when they receive their step.
        book.answered |= &book.beside;
        // These targets serve, and were only assigned the stable release again. If they fail, no
        // other release is to blame.
        let is_of_stable = |id| Some(&history.rollout(id).release) == rollout.stable.as_ref();
        let is_unmoved = |target: &u32| matches!(book.steps.get(target), Some(AssignedBy::Change(id)) if is_of_stable(*id));
        let unmoved: RoaringBitmap = book.beside.iter().filter(is_unmoved).collect();
        book.disturbed -= &unmoved;
        book.beside -= unmoved;

        // A target that returns to the environment follows the stable release, like any target that
        // joins.
        let members = history.members(&rollout.environment);
        book.steps.retain(|target, _| members.contains(*target));
        book.disturbed &= members;
    }

    /// Checks that a step of stragglers makes no more targets unavailable than allowed. Targets
    /// that missed the deadline do not count.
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
            late.iter().filter(|target| self.said_healthy(environment, &stable, *target)).collect();
        late -= healthy;

        let serves = |target: &u32| {
            self.said(&DeploymentId::new(pipeline, environment), *target)
                .is_some_and(|said| said.serving)
        };
        let stopping: RoaringBitmap = targets.iter().filter(serves).collect();
        late |= &stopping;

        // A step forgets the targets that have left the environment. If one returns, it follows the
        // stable release like any target that joins.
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

    /// Counts the uncordoning of a target as a step of stragglers, if the target switches to the
    /// stable release at once and therefore stops its serving instance.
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
                .and_then(|desired| desired.get(&deployment.id()))
                .map(|desired| &desired.release);
            let serves = self
                .said(&deployment.id(), target)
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

    /// Forgets the targets that `rollout` disturbed, once it has ended and no other rollout has
    /// replaced it. These targets do not count against the next rollout.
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

//! Invariant 4, counted from the reports of targets: how many are unavailable because of rollouts, forward and back. Counted by environment
//! and pipeline, since targets stay unavailable when another rollout takes the place of the one that made them so.

use std::collections::BTreeSet;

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
    /// Targets that served when they were changed or reverted, or failed since, and that have not been healthy since.
    disturbed: RoaringBitmap,
    /// Targets that did not serve when they were first touched, and that have not been healthy since.
    pub(super) free: RoaringBitmap,
    /// Of `disturbed`: the old instance serves until the new one does.
    beside: RoaringBitmap,
    /// Targets that have answered their last step: their later reports take it into account, whatever they answer.
    answered: RoaringBitmap,
    /// When targets went back last.
    reverted_at: Option<Timestamp>,
}

pub(super) fn place_of(rollout: &Rollout) -> Place {
    (rollout.environment.clone(), rollout.pipeline.clone())
}

impl Checks {
    /// Counts a new report of `target` for the open rollouts.
    pub(super) fn count_disturbed(&mut self, open: &[Rollout], target: u32, report: &Report) {
        let Some(step) = self.steps.get(&(report.pipeline.clone(), target)).copied() else { return };
        for rollout in open.iter().filter(|rollout| rollout.pipeline == report.pipeline) {
            let Some(book) = self.disturbances.get_mut(&place_of(rollout)) else { continue };
            if report.assigned_by == Some(step) {
                book.answered.insert(target);
            }
            if !rollout.touched().contains(target) && !book.disturbed.contains(target) {
                continue;
            }
            if !report.serving || report.assigned_by == Some(step) && report.progress == Progress::Healthy {
                book.beside.remove(target);
            }
            match report.progress {
                Progress::Healthy if report.assigned_by == Some(step) => {
                    book.disturbed.remove(target);
                    book.free.remove(target);
                }
                // The step was of a rollout that was preempted since, so that no report answers it any more.
                Progress::Healthy if report.assigned_by.is_none() && book.answered.contains(target) => {
                    book.disturbed.remove(target);
                    book.beside.remove(target);
                }
                Progress::Healthy => {}
                _ if book.free.contains(target) => {}
                _ => drop(book.disturbed.insert(target)),
            }
        }
    }

    /// Checks that a step makes no more targets unavailable than allowed. In a rollback, targets that missed the deadline do not count.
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
        if goes_back && book.reverted_at.is_some_and(|at| now.since(at) > rollout.settings.rollback_deadline) {
            book.disturbed.clear();
        }
        book.reverted_at = goes_back.then_some(now);
        let mut costs = false;
        for target in targets {
            self.steps.insert((rollout.pipeline.clone(), target), step);
            book.answered.remove(target);
            if self.said(&rollout.pipeline, target).is_some_and(|said| said.serving) {
                book.free.remove(target);
                let is_stopping = book.disturbed.insert(target) | book.beside.remove(target);
                if is_stopping && !rollout.settings.in_place {
                    book.beside.insert(target);
                }
                costs |= is_stopping && !(goes_back && self.lost.contains(target));
            } else if !book.disturbed.contains(target) {
                book.free.insert(target);
            }
        }
        let out_of_reach = if goes_back {
            self.lost.clone()
        } else {
            // For example targets that were cordoned when the rollout was planned.
            let unplanned = &book.disturbed - self.waves[&rollout.id].iter().fold(RoaringBitmap::new(), |all, wave| all | wave);
            (history.cordoned() | &self.lost | unplanned) - &rollout.sets.changed
        };
        let disturbed = (&(&book.disturbed - &book.beside) - out_of_reach) & history.members(&rollout.environment);
        self.disturbances.insert(place_of(rollout), book);
        if !costs || !rollout.settings.in_place || goes_back && rollout.stable.is_none() {
            return Ok(());
        }
        let most = if goes_back { rollout.settings.rollback_max_unavailable } else { rollout.plan.max_unavailable };
        within(history, rollout, if goes_back { "back" } else { "forward" }, &disturbed, most)
    }

    /// Checks that a step of stragglers makes no more targets unavailable than allowed, without those that missed the deadline.
    pub(super) fn catching_up(
        &mut self,
        history: &History,
        place: &Place,
        targets: &RoaringBitmap,
        given_up: &RoaringBitmap,
    ) -> Check {
        let (environment, pipeline) = place;
        let deployment = state::deployment(&history.world.tables, environment, pipeline).unwrap();
        let stable =
            deployment.stable.ok_or_else(|| format!("4: {targets:?} follow, and {environment} has no stable release"))?;
        let mut late = self.caught_up.remove(place).unwrap_or_default() - given_up;
        let healthy: RoaringBitmap = late.iter().filter(|target| self.said_healthy(&stable, *target)).collect();
        late -= healthy;
        let serves = |target: &u32| self.said(pipeline, *target).is_some_and(|said| said.serving);
        let stopping: RoaringBitmap = targets.iter().filter(serves).collect();
        late |= &stopping;
        self.caught_up.insert(place.clone(), late.clone());
        let members = history.members(environment);
        let unavailable = (late - &self.lost) & &members;
        let release: Release = history.world.get(release_key(&stable));
        let most = release.file.deploy_to(environment).max_unavailable.rounded_down(members.len() as u32).max(1);
        if !stopping.is_empty() && unavailable.len() > u64::from(most) {
            return Err(format!("4: stragglers of {pipeline} in {environment} disturb {unavailable:?}, and {most} may be"));
        }
        Ok(())
    }

    /// Counts a target that was uncordoned as a step of stragglers, where it follows the stable release at once and so stops what it serves.
    pub(super) fn uncordoned(&mut self, history: &History, name: &TargetName, applied: &Applied) -> Check {
        let Some(target) = state::target_number(&history.world.tables, name) else { return Ok(()) };
        for change in &applied.changes {
            let Change::Deployment(deployment) = change else { continue };
            let Some(stable) = &deployment.stable else { continue };
            let place = (deployment.environment.clone(), deployment.pipeline.clone());
            let before = self.desired.get(&target).and_then(|desired| desired.get(&place.1)).map(|desired| &desired.release);
            let serves = self.said(&place.1, target).filter(|said| said.serving).and_then(|said| said.release.as_ref());
            let is_freed = !deployment.retained.iter().any(|(_, targets)| targets.contains(target));
            let is_stopped = is_freed && serves.is_some() && serves == before && serves != Some(stable);
            let release: Release = history.world.get(release_key(stable));
            let in_place = release.file.service.values().any(|service| service.start == Start::InPlace);
            if is_stopped && in_place && history.members(&place.0).contains(target) {
                self.catching_up(history, &place, &RoaringBitmap::from([target]), &RoaringBitmap::new())?;
            }
        }
        Ok(())
    }

    /// Forgets the targets that `rollout` disturbed, once it has ended and none took its place: they do not count for the next one.
    pub(super) fn forget_disturbed(&mut self, history: &History, rollout: &Rollout) {
        if rollout.state != RolloutState::Canceled {
            self.caught_up.remove(&place_of(rollout));
        }
        self.disturbances.remove(&place_of(rollout));
        let over = history.members(&rollout.environment) | rollout.touched();
        self.steps.retain(|(pipeline, target), _| *pipeline != rollout.pipeline || !over.contains(*target));
    }
}

fn within(history: &History, rollout: &Rollout, direction: &str, disturbed: &RoaringBitmap, most: u32) -> Check {
    if disturbed.len() > u64::from(most) {
        return Err(format!("4: {} going {direction} disturbs {disturbed:?}, and {most} may be", rollout.id));
    }
    let zone = |index: u32| history.world.tables.get::<Target>(&key(index)).unwrap().map(|target| target.info.zone);
    let zones: BTreeSet<String> = disturbed.iter().filter_map(zone).collect();
    if rollout.plan.spread_zone && zones.len() > 1 {
        return Err(format!("4: {} going {direction} disturbs the zones {zones:?} at once", rollout.id));
    }
    Ok(())
}

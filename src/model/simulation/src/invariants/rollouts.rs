//! Invariants 5 to 9, and invariant 10 for rollouts.

use roaring::RoaringBitmap;
use swell_records::{
    command::{Action, Command},
    event::EventKind,
    fleet::{
        Environment, EnvironmentAction, FleetAction,
        chunk::chunk_numbers,
        observation::{AssignedBy, Progress},
    },
    gate::Gate,
    rollout::{
        Deployment, Purpose, Rollout, RolloutAction, RolloutCounts, RolloutState, Verdict,
        watch::WatchStep,
    },
    tables::key,
};
use swell_rules::{
    context::Applied,
    rollout::blame::targets_to_blame,
    workload::{assignment::assigned_release, availability},
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    principal::Role,
    subject::Subject,
    units::Millis,
};

use super::{Check, Checks, availability::place_of};
use crate::{history::History, state};

impl Checks {
    pub(super) fn rollouts(
        &mut self,
        history: &History,
        command: &Command,
        applied: &Applied,
    ) -> Check {
        if let Action::Environment(EnvironmentAction::ClearQuarantine { name, release }) =
            &command.action
        {
            self.bad.remove(&(name.clone(), release.clone()));
        }
        // A person may take the way back of a failing deployment, which clears its quarantine.
        if let Action::Rollout(RolloutAction::Create { environment, release, .. }) = &command.action
            && applied.events.iter().any(|it| it.kind == EventKind::EnvironmentQuarantineCleared)
        {
            self.bad.remove(&(environment.clone(), release.clone()));
        }
        // The watch clears a release that it took back as a test, if the old one did no better.
        if let Action::Rollout(RolloutAction::Watch { rollout, step, .. }) = &command.action
            && matches!(step, WatchStep::GoForward(_))
            && applied.events.iter().any(|it| it.kind == EventKind::EnvironmentQuarantineCleared)
        {
            let tested = history.rollout(*rollout);
            self.bad.remove(&(tested.environment.clone(), tested.release.clone()));
        }
        if let Action::Environment(EnvironmentAction::CatchUp {
            name,
            pipeline,
            targets,
            given_up,
        }) = &command.action
        {
            self.catching_up(history, &(name.clone(), pipeline.clone()), targets, given_up)?;
            let deployment = state::deployment(&history.world.tables, name, pipeline).unwrap();
            if !targets.is_empty()
                && deployment
                    .quarantined
                    .iter()
                    .any(|kept| Some(&kept.release) == deployment.stable.as_ref())
            {
                return Err(format!(
                    "8: {targets:?} follow {:?}, which is quarantined",
                    deployment.stable
                ));
            }
        }

        if let Action::Environment(EnvironmentAction::Undeploy { name, pipeline, .. }) =
            &command.action
        {
            self.caught_up.remove(&(name.clone(), pipeline.clone()));
        }
        if let Action::Fleet(FleetAction::Uncordon { name }) = &command.action {
            self.uncordoned(history, name, applied)?;
        }
        if let Action::Rollout(RolloutAction::Abort { rollout, .. }) = &command.action {
            self.aborted.insert(*rollout);
        }
        if let Action::Rollout(RolloutAction::Promote { rollout, force: true, why: Some(_) }) =
            &command.action
        {
            self.accepted.insert(*rollout, history.rollout(*rollout).sets.accepted);
        }

        let changed = state::changed_rollouts(applied);
        for id in &changed {
            self.rollout(history, command, &history.rollout(*id))?;
        }

        match &command.action {
            Action::Rollout(RolloutAction::Start { rollout, .. })
                if history.rollout(*rollout).started_at.is_some() =>
            {
                let preempted = changed
                    .iter()
                    .map(|id| history.rollout(*id))
                    .find(|open| open.preempted_by == Some(*rollout));
                if let Some(preempted) = preempted {
                    stays_as_it_was(history, &preempted, &history.rollout(*rollout))?;
                }
                self.take_over(history, &history.rollout(*rollout));
            }
            Action::Rollout(RolloutAction::AssignTargets { rollout, .. }) => {
                let rollout = history.rollout(*rollout);
                let before = self
                    .changed
                    .insert(rollout.id, rollout.sets.changed.clone())
                    .unwrap_or_default();
                let changed = &rollout.sets.changed - before;
                self.of_this_wave(&rollout, &changed)?;
                self.availability(history, &rollout, AssignedBy::Change(rollout.id), &changed)?;
            }
            Action::Rollout(RolloutAction::RevertTargets { rollout, .. }) => {
                let rollout = history.rollout(*rollout);
                let before = self
                    .reverted
                    .insert(rollout.id, rollout.sets.reverted.clone())
                    .unwrap_or_default();
                self.availability(
                    history,
                    &rollout,
                    AssignedBy::Revert(rollout.id),
                    &(&rollout.sets.reverted - before),
                )?;
            }
            _ => {}
        }
        if changed.is_empty() { Ok(()) } else { assigned_by_waves(history) }
    }

    fn rollout(&mut self, history: &History, command: &Command, rollout: &Rollout) -> Check {
        let id = rollout.id;
        self.same_state(Subject::Rollout(id), rollout.state.name())?;
        // Invariant 9: an abort wins.
        let resists = rollout.state.is_forward() || rollout.state == RolloutState::Deployed;
        if self.aborted.contains(&id) && resists {
            return Err(format!("9: {id} was aborted and is {}", rollout.state));
        }
        if rollout.state == RolloutState::Blocked {
            return Ok(());
        }

        head_agrees_with_sets(history, rollout)?;
        // Invariant 5: no wave passes without a verdict.
        let judged =
            if rollout.state == RolloutState::Deployed { rollout.wave + 1 } else { rollout.wave };
        for wave in 0..judged {
            let last = rollout.verdicts.iter().rfind(|record| record.wave == wave);
            match last.map(|record| (record.verdict, record.by.role)) {
                Some((Verdict::Pass, _)) => {}
                Some((Verdict::Overridden, role)) if role != Role::System => {}
                other => return Err(format!("5: {id} went past wave {wave} with {other:?}")),
            }
        }

        steps_passed_their_checks(rollout)?;
        // Invariant 6: the members of the waves do not change, unless all canaries have left.
        let waves: Vec<_> = rollout.plan.waves.iter().map(|wave| wave.targets.clone()).collect();
        if !waves.is_empty() {
            let planned = self.waves.entry(id).or_insert_with(|| waves.clone());
            if matches!(command.action, Action::Rollout(RolloutAction::ReplaceCanary { .. }))
                && planned[0].is_disjoint(&history.members(&rollout.environment))
                && waves[0].len() == planned[0].len() + 1
            {
                planned.clone_from(&waves);
            }
            if *planned != waves && rollout.started_at.is_some() {
                return Err(format!("6: the waves of {id} have changed"));
            }
        }

        if state::rollout_of(&command.action) == Some(id) {
            self.verdict(history, command, rollout)?;
            self.note_bake(history, rollout);
        }

        let moved: Vec<_> = self.moved.iter().filter(|(moved, _)| *moved == id).cloned().collect();
        moved.iter().try_for_each(|(_, to)| self.arrived(history, rollout, to))?;
        let has_worked = rollout.started_at.is_some() && rollout.state != RolloutState::Preempted;
        if has_worked && rollout.state.is_end() && !moved.is_empty() {
            self.forget_disturbed(rollout);
        }
        Ok(())
    }

    fn note_bake(&mut self, history: &History, rollout: &Rollout) {
        if rollout.gate != Gate::Bake || !rollout.state.is_forward() {
            self.baking.remove(&rollout.id);
        } else if self
            .baking
            .get(&rollout.id)
            .is_none_or(|(step, _)| *step != (rollout.wave, rollout.step))
        {
            self.baking.insert(rollout.id, ((rollout.wave, rollout.step), history.world.now));
        }
    }

    /// Invariant 5: a wave passes only if each target reports that it is healthy or was accepted by
    /// a person.
    fn verdict(&mut self, history: &History, command: &Command, rollout: &Rollout) -> Check {
        let id = rollout.id;
        if let Action::Rollout(RolloutAction::PassFix { wave, step, elapsed, .. }) = command.action
        {
            self.fixes.insert(id, ((wave, step), elapsed));
        }
        let Action::Rollout(RolloutAction::RecordVerdict {
            wave,
            gate,
            verdict: Verdict::Pass,
            ..
        }) = &command.action
        else {
            return Ok(());
        };

        if *gate == Gate::Bake && command.principal.name == "leader" {
            return self.has_baked(history, rollout);
        }
        if *gate != Gate::Convergence {
            return Ok(());
        }
        let max_failures = rollout.plan.waves[*wave as usize].max_failures;
        let wave = &self.waves[&id][*wave as usize] & &history.members(&rollout.environment);
        let unhealthy = |target: &u32| {
            let runs = runs(history, rollout, *target);
            !self.said_healthy(&rollout.environment, &rollout.release, *target)
                || runs.is_some_and(|runs| runs != rollout.release)
                    && !self.follows_recall(history, rollout, *target)
        };
        let free = self
            .disturbances
            .get(&place_of(rollout))
            .map(|book| book.free.clone())
            .unwrap_or_default();
        let bad: RoaringBitmap =
            (&wave & &rollout.sets.changed).into_iter().filter(unhealthy).collect();
        let bad = if rollout.purpose == Purpose::Rollback { bad - &self.lost } else { bad } - free;
        let bad = bad
            - self
                .accepted
                .get(&id)
                .map(|accepted| accepted & &rollout.sets.accepted)
                .unwrap_or_default();

        if bad.len() > u64::from(max_failures) && rollout.stable.is_some() {
            return Err(format!(
                "5: a wave of {id} passed although {bad:?} are not healthy: {:?}",
                rollout.sets
            ));
        }
        Ok(())
    }

    /// Invariant 5: the leader passes a bake only after it has elapsed in true time. The bake of a
    /// fix ends when that has proved itself, but not before the environment's minimum.
    fn has_baked(&self, history: &History, rollout: &Rollout) -> Check {
        let id = rollout.id;
        let (step, since) = self.baking.get(&id).copied().unwrap_or(((0, 0), history.world.now));
        let mut needed = rollout.settings.bake;
        if let Some((_, watched)) = self.fixes.get(&id).filter(|(fixed, _)| *fixed == step) {
            let environment: Environment = history.world.get(key(rollout.environment.as_str()));
            let least = environment.policy.min_bake.unwrap_or_default();
            needed = needed.min(least.max(Millis(watched.0 / 1000 * 1000)));
        }
        let baked = history.world.now.since(since);
        if baked < needed {
            return Err(format!("5: {id} baked for {baked} of {needed}"));
        }
        Ok(())
    }

    /// Whether the agent of `target` still follows a recall of the rollout's release. A recall is
    /// no new step, so the answer that the target gave before it counts until the next report.
    fn follows_recall(&self, history: &History, rollout: &Rollout, target: u32) -> bool {
        let agent = history.agents.iter().find(|agent| agent.target == Some(target));
        let follows = agent.and_then(|agent| agent.desired.as_ref());
        let since = self.recalls.get(&rollout.id);
        follows.zip(since).is_some_and(|(desired, since)| desired.state_version.index >= *since)
            && runs(history, rollout, target) == rollout.stable
    }

    /// Checks what must hold when a rollout enters the state `to`.
    fn arrived(&mut self, history: &History, rollout: &Rollout, to: &str) -> Check {
        let id = rollout.id;
        let release = &rollout.release;
        // Unless the rollout has changed a target, nothing needs reverting: stragglers that were at
        // risk when it began have been assigned the stable release all along.
        let has_moved = self.changed.get(&id).is_some_and(|changed| !changed.is_empty())
            || !rollout.before.is_empty();
        let touched = if has_moved {
            rollout.touched() & history.members(&rollout.environment)
        } else {
            RoaringBitmap::new()
        };

        if matches!(to, "rolled-back" | "failed") && rollout.rollback_reason.is_some() {
            // Targets that are not reverted by the end would all change at once. Lost targets are
            // exempt, because they catch up in steps later.
            let left = &touched - self.reverted.get(&id).cloned().unwrap_or_default() - &self.lost;
            if !left.is_empty() {
                return Err(format!("7: {id} is {to}, and {left:?} were not reverted before"));
            }
        }

        let place = (rollout.environment.clone(), release.clone());
        if matches!(to, "rolled-back" | "canceled")
            && rollout.purpose == Purpose::Rollback
            && rollout.started_at.is_some()
        {
            let deployment =
                state::deployment(&history.world.tables, &rollout.environment, &rollout.pipeline)
                    .unwrap();
            if deployment
                .quarantined
                .iter()
                .any(|kept| Some(&kept.release) == deployment.stable.as_ref())
            {
                return Err(format!(
                    "8: {id} was aborted, and the release that stays is quarantined"
                ));
            }
        }

        match to {
            // Invariant 7: a rollback ends only when its targets are restored.
            "rolled-back" => {
                for target in touched {
                    let said = self.said(&rollout.deployment_id(), target);
                    let is_back = match (said, &rollout.stable) {
                        (None, stable) => stable.is_none(),
                        (Some(_), Some(stable)) => {
                            self.said_healthy(&rollout.environment, stable, target)
                        }
                        (Some(said), None) if kept(history, rollout, target).is_some() => {
                            said.release == kept(history, rollout, target)
                        }
                        (Some(said), None) => {
                            said.release.is_none() && said.progress == Progress::Stopped
                        }
                    };

                    if !is_back && !rollout.sets.left_out.contains(target) {
                        return Err(format!(
                            "7: {id} is rolled back, but target {target} is not: {said:?}"
                        ));
                    }

                    let runs = runs(history, rollout, target)
                        .filter(|runs| Some(runs) != rollout.stable.as_ref())
                        .filter(|runs| Some(runs) != kept(history, rollout, target).as_ref());
                    if let Some(runs) = runs
                        && !rollout.sets.left_out.contains(target)
                    {
                        return Err(format!(
                            "7: {id} is rolled back, but target {target} runs {runs:?}, whatever it said"
                        ));
                    }
                }
            }
            // Invariant 8: a quarantined release is not deployed.
            "deploying" if self.bad.contains(&place) => {
                return Err(format!("8: {id} deploys {release}, which was rolled back"));
            }
            // A rollout that redeploys the stable release rolls back to that same release, so the
            // release is not to blame.
            "rolling-back"
                if has_moved
                    && rollout.purpose == Purpose::Deploy
                    && stable_on_record(history, rollout).as_ref() != Some(release) =>
            {
                self.bad.insert(place);
            }
            _ => {}
        }

        // Invariant 8 does not cover a release whose machines were at fault.
        if let Some(reason) = &rollout.rollback_reason
            && !targets_to_blame(rollout, reason).is_empty()
        {
            self.bad.remove(&(rollout.environment.clone(), release.clone()));
        }
        Ok(())
    }

    /// Invariants 6 and 9: the release is assigned only to targets of this wave and of earlier
    /// waves, and to no target after an abort.
    fn of_this_wave(&self, rollout: &Rollout, changed: &RoaringBitmap) -> Check {
        let id: RolloutId = rollout.id;
        if self.aborted.contains(&id) || !rollout.state.is_forward() {
            return Err(format!(
                "9: {id} is {} and assigns its release to {changed:?}",
                rollout.state
            ));
        }

        let planned = self.waves.get(&id).into_iter().flatten().take(rollout.wave as usize + 1);
        let planned = planned.fold(RoaringBitmap::new(), |all, wave| all | wave);
        if changed.is_subset(&planned) {
            return Ok(());
        }

        Err(format!(
            "6: wave {} of {id} assigns its release to {changed:?}, and {planned:?} are its targets so far",
            rollout.wave
        ))
    }
}

/// Invariant 5: each completed step was either promoted, or passed after all of its checks had
/// passed. Only verdicts since the step last began count.
fn steps_passed_their_checks(rollout: &Rollout) -> Check {
    for (wave, planned) in (0..).zip(&rollout.plan.waves) {
        let is_behind = |step| {
            (wave, step) < (rollout.wave, rollout.step) || rollout.state == RolloutState::Deployed
        };
        for (step, planned) in (0..).zip(&planned.steps).filter(|(step, _)| is_behind(*step)) {
            let of_step = rollout
                .verdicts
                .iter()
                .rev()
                .filter(|record| (record.wave, record.step) == (wave, step));
            let last_try = of_step.take_while(|record| {
                !matches!(record.verdict, Verdict::Suspect | Verdict::Inconclusive)
                    || rollout.settings.irreversible
            });
            let verdicts: Vec<(Gate, Verdict)> =
                last_try.map(|record| (record.gate, record.verdict)).collect();
            let is_checked =
                planned.checks.iter().all(|check| verdicts.contains(&(*check, Verdict::Pass)));
            let last = verdicts
                .first()
                .filter(|(gate, _)| *gate == planned.gate)
                .map(|(_, verdict)| *verdict);
            if last != Some(Verdict::Overridden) && (last != Some(Verdict::Pass) || !is_checked) {
                return Err(format!(
                    "5: {} went past {planned:?} of wave {wave} with {verdicts:?}",
                    rollout.id
                ));
            }
        }
    }
    Ok(())
}

/// The release that was stable before `rollout`, even if a restore has set it aside.
fn stable_on_record(history: &History, rollout: &Rollout) -> Option<ReleaseId> {
    let deployment = Deployment::load(&history.world.tables, &rollout.deployment_id()).unwrap();
    rollout.stable.clone().or(deployment.as_recorded().stable)
}

/// The release from before a restore to which `target` returns, if the first deploy fails.
fn kept(history: &History, rollout: &Rollout, target: u32) -> Option<ReleaseId> {
    let agent = history.agents.iter().find(|agent| agent.target == Some(target))?;
    let kept = agent.desired.as_ref()?.kept_release(&rollout.deployment_id())?;
    Some(kept.release.clone())
}

/// The release that the agent of `target` follows, regardless of its reports. `None` if the agent
/// follows no release.
fn runs(history: &History, rollout: &Rollout, target: u32) -> Option<ReleaseId> {
    let agent = history.agents.iter().find(|agent| agent.target == Some(target))?;
    agent.workloads.get(&rollout.deployment_id())?.assigned().cloned()
}

/// Invariant 4: starting a `rollback` changes none of the targets that the `preempted` rollout had
/// changed.
fn stays_as_it_was(history: &History, preempted: &Rollout, rollback: &Rollout) -> Check {
    let deployment =
        state::deployment(&history.world.tables, &rollback.environment, &rollback.pipeline)
            .unwrap();
    for target in (&preempted.sets.changed | &preempted.sets.reverted)
        & history.members(&rollback.environment)
    {
        let [before, now] = [preempted, rollback]
            .map(|rollout| assigned_release(&deployment, Some(rollout), target));
        if before != now {
            return Err(format!(
                "4: the start of {} moves target {target} from {before:?} to {now:?}",
                rollback.id
            ));
        }
    }
    Ok(())
}

/// Invariant 6: an open rollout does not change targets that are in none of its waves, and a
/// deployment retains only targets that belong to its environment.
fn assigned_by_waves(history: &History) -> Check {
    for (deployment, rollout) in state::deployments_at_work(&history.world.tables) {
        let members = history.members(&deployment.environment);
        if let Some(retained) =
            deployment.retained.iter().find(|(_, targets)| !targets.is_subset(&members))
        {
            return Err(format!(
                "6: {} retains {retained:?}, of which some have left",
                deployment.environment
            ));
        }

        let Some(rollout) = rollout else { continue };
        let planned =
            rollout.plan.waves.iter().fold(RoaringBitmap::new(), |all, wave| all | &wave.targets);
        for index in members - planned {
            let assigned = assigned_release(deployment, Some(&rollout), index);
            let elsewhere = deployment.retained.iter().chain(&rollout.before);
            let is_known = elsewhere
                .filter(|(_, targets)| targets.contains(index))
                .any(|(kept, _)| *kept == assigned);
            // During a withdrawal, the stable release's targets run the one before it.
            let stable = deployment.stable.as_ref().map(|stable| deployment.in_place_of(stable));
            if assigned.as_ref() == Some(&rollout.release)
                && assigned != deployment.stable
                && assigned.as_ref() != stable
                && !is_known
            {
                return Err(format!(
                    "6: target {index} is in no wave and was assigned {assigned:?}"
                ));
            }
        }
    }
    Ok(())
}

/// Checks that the rollout's head agrees with its target sets. Batches and reports read only some
/// chunks, and rely on the head for the others.
fn head_agrees_with_sets(history: &History, rollout: &Rollout) -> Check {
    let id = rollout.id;
    let counts = RolloutCounts::of(&rollout.sets);
    if rollout.counts != counts {
        return Err(format!(
            "head: {id} counts {:?}, and its sets have {counts:?}",
            rollout.counts
        ));
    }

    let mut awaited = &rollout.sets.reverted - &rollout.sets.restored;
    if availability::is_stepwise(rollout) {
        awaited |= availability::at_risk(
            rollout,
            &history.members(&rollout.environment),
            &RoaringBitmap::new(),
        );
    }

    if !rollout
        .unsettled_chunks
        .as_ref()
        .is_some_and(|unsettled| chunk_numbers(&awaited).all(|chunk| unsettled.contains(&chunk)))
    {
        return Err(format!(
            "head: {id} waits for {awaited:?}, and its unsettled chunks are {:?}",
            rollout.unsettled_chunks
        ));
    }
    Ok(())
}

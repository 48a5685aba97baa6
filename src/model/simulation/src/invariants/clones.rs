//! The invariants about rehearsals and switches.

use swell_records::{
    clone::DataClone,
    command::{Action, Command},
    fleet::Environment,
    gate::Gate,
    rollout::{Deployment, RolloutAction, Unsplit, Verdict},
    tables::key,
};
use swell_values::ids::RolloutId;

use super::{Check, Checks};
use crate::history::History;

impl Checks {
    pub(super) fn clones(&self, history: &History, command: &Command) -> Check {
        match command.action {
            Action::Rollout(RolloutAction::Rehearse { rollout }) => is_approved(history, rollout)?,
            Action::Rollout(RolloutAction::Start { rollout, .. }) => {
                follows_findings(history, rollout)?;
            }
            Action::Rollout(RolloutAction::RecordVerdict {
                rollout,
                gate: Gate::Hold,
                verdict: Verdict::Pass,
                ..
            }) => self.has_stopped(history, rollout)?,
            _ => {}
        }
        history.world.tables.records().try_for_each(|it| switch_has_a_rollout(history, it))
    }

    /// Invariant 26: the migration of a switch begins only when every target that is not lost has
    /// said that it runs nothing.
    fn has_stopped(&self, history: &History, id: RolloutId) -> Check {
        let rollout = history.rollout(id);
        for target in history.members(&rollout.environment) - &self.lost {
            let said = self.said(&rollout.deployment_id(), target);
            if said.is_some_and(|said| !said.instances.is_empty()) {
                return Err(format!("26: {id} migrates while target {target} says {said:?}"));
            }
        }
        Ok(())
    }
}

/// Invariant 25: changed code gets a protected environment's data only after an approval.
fn is_approved(history: &History, id: RolloutId) -> Check {
    let rollout = history.rollout(id);
    let environment: Environment = history.world.get(key(rollout.environment.as_str()));
    let has_clone = history.world.tables.records::<DataClone>().any(|it| it.rollout() == Some(id));
    let needs_approval =
        environment.policy.protection.approvals > 0 && !rollout.clearance.is_unchanged;
    if has_clone && needs_approval && rollout.clearance.approvals.is_empty() {
        return Err(format!("25: {id} is rehearsed without an approval"));
    }
    Ok(())
}

/// Invariant 25: a deploy starts only in the way that its rehearsal allows.
fn follows_findings(history: &History, id: RolloutId) -> Check {
    let rollout = history.rollout(id);
    let Some(rehearsal) = &rollout.clearance.rehearsal else { return Ok(()) };
    let is_allowed = rehearsal.outcome.as_ref().is_some_and(|outcome| {
        let findings = &outcome.findings;
        findings.new.failed == 0
            && findings.migration.iter().all(|migration| migration.failure.is_none())
            && (findings.lock.is_none() || outcome.accepted.is_some())
            && (findings.old.failed > 0) == (rollout.settings.unsplit == Some(Unsplit::Switch))
    });
    if rollout.started_at.is_none() || is_allowed && !rollout.clearance.only_rehearses {
        return Ok(());
    }
    Err(format!("25: {id} has started after {rehearsal:?}"))
}

/// Invariant 26: only a rollout that goes forward keeps the old release stopped.
fn switch_has_a_rollout(history: &History, deployment: &Deployment) -> Check {
    let Some(switch) = &deployment.switch else { return Ok(()) };
    let id = switch.step.rollout;
    if deployment.rollout == Some(id) && history.rollout(id).state.is_forward() {
        return Ok(());
    }
    Err(format!("26: {} keeps the switch of {id}", deployment.id()))
}

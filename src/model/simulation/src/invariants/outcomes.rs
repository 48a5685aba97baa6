//! Invariant 18: a rollout that reports success has reached its users. Also the part of invariant
//! 19 that state shows: a removed target stays out.

use roaring::RoaringBitmap;
use swell_records::{
    command::{Action, Command},
    fleet::{FleetAction, observation::InstanceState},
    rollout::{Rollout, RolloutAction, RolloutState},
    tables::key,
};
use swell_rules::workload::assignment::desired;
use swell_values::ids::TargetName;

use super::{Check, Checks};
use crate::{history::History, state};

impl Checks {
    pub(super) fn outcomes(&mut self, history: &History, command: &Command) -> Check {
        for (id, to) in &self.moved {
            if to == RolloutState::Deployed.name() {
                self.success_is_true(history, command, &history.rollout(*id))?;
            }
        }

        let Action::Fleet(action) = &command.action else { return Ok(()) };
        match action {
            FleetAction::Remove { name } => drop(self.barred.insert(name.clone())),
            FleetAction::Admit { name } => drop(self.barred.remove(name)),
            FleetAction::Join { info } if self.is_barred(&info.name) => {
                return Err(format!("19: {} was removed, and has joined unasked", info.name));
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether a person has removed the target, and has not admitted it again.
    pub fn is_barred(&self, name: &TargetName) -> bool {
        self.barred.contains(name)
    }

    /// No member serves another release, unless the rollout lists it as unreached. And some target
    /// runs the release, unless a person has forced the rollout to its end.
    fn success_is_true(&self, history: &History, command: &Command, rollout: &Rollout) -> Check {
        let id = rollout.id;
        let members = history.members(&rollout.environment);
        let connected = state::connected_targets(&history.world.tables);
        for target in &members - &rollout.sets.unreached {
            if connected.contains(target) && is_told_to_stop(history, rollout, target) {
                continue;
            }
            let said = self.said(&rollout.deployment_id(), target);
            let mut instances = said.into_iter().flat_map(|said| &said.instances);
            let other = instances
                .find(|one| one.state == InstanceState::Serving && one.release != rollout.release);
            if let Some(other) = other {
                return Err(format!("18: {id} is deployed, and {target} serves {}", other.release));
            }
        }

        let is_healthy =
            |target: &u32| self.said_healthy(&rollout.environment, &rollout.release, *target);
        let reached: RoaringBitmap = members.iter().filter(is_healthy).collect();
        let is_forced =
            matches!(command.action, Action::Rollout(RolloutAction::Promote { force: true, .. }));
        let had_targets = !members.is_disjoint(&rollout.plan.targets());
        if had_targets && (rollout.sets.changed.is_empty() || reached.is_empty() && !is_forced) {
            return Err(format!("18: {id} is deployed, and has reached none of {members:?}"));
        }
        Ok(())
    }
}

/// Whether `target` should now run no instance of the deployment. It kept the old ones only until
/// their replacements served elsewhere.
fn is_told_to_stop(history: &History, rollout: &Rollout, target: u32) -> bool {
    let state = desired(&history.world.tables, &history.world.get(key(target)), 0).unwrap();
    state.deployments.get(&rollout.deployment_id()).is_none_or(|it| it.services.is_empty())
}

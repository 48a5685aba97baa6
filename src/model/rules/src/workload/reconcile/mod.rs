//! Decides all that the leader does to a deployment without a rollout. A rotation, a restart, a
//! straggler, a move, a hung instance and the end of a warm time are all reasons to replace or stop
//! an instance. [`next`] collects them in the order of `precedence`, within the one budget of
//! unavailable targets.
//!
//! Every few seconds, a *survey* looks at all deployments. In between, only those are looked at
//! that have changed or are in the middle of a step. No report causes any work here.

mod clocks;
pub(crate) mod steps;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use roaring::RoaringBitmap;
use swell_records::{
    command::Action,
    fleet::{Environment, EnvironmentAction, members},
    rollout::{Deployment, deployed::deployments_in, deployment_key},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError},
};
use swell_values::units::Millis;

pub use self::clocks::{Clocks, Now};
use crate::workload::data::{self, clones};
use crate::{
    rollout::healing,
    workload::{
        placement,
        precedence::{self, Activity},
    },
};

/// The interval between surveys.
const SURVEY_EVERY: Millis = Millis::from_secs(5);

/// The interval at which the targets of a step are checked.
const STEP_EVERY: Millis = Millis::from_secs(1);

/// The same, while a transfer keeps a service down.
const SWITCH_STEP_EVERY: Millis = Millis(200);

/// After a change of leader, agents need this long to connect again. Until then their absence is no
/// reason to move or heal anything.
pub(crate) const AGENTS_RETURN_WITHIN: Millis = Millis::from_secs(10);

/// What the leader does now.
#[derive(Debug, Clone, PartialEq)]
pub struct Next {
    /// The actions to propose, in this order.
    pub actions: Vec<Action>,
    /// When to ask again, unless a deployment changes earlier.
    pub wake_in: Millis,
}

/// Returns the actions that are due in the whole cluster.
pub fn next<T: ReadTables>(tables: &T, clocks: &mut Clocks, now: Now) -> Result<Next, TablesError> {
    let is_survey_due = clocks.survey_at <= now.monotonic;
    let woken = clocks.take_due(now);
    let mut pass = Pass { tables, clocks, now, actions: Vec::new() };
    if is_survey_due {
        pass.survey()?;
    } else {
        for id in woken {
            if let Some(deployment) = tables.get(&deployment_key(&id.environment, &id.pipeline))? {
                pass.take_steps(&deployment)?;
            }
        }
    }
    Ok(Next { actions: pass.actions, wake_in: clocks.wake_in(now) })
}

/// Whether a change of `deployment` is worth a [`Clocks::wake`]. Others can wait for the survey.
pub fn has_steps(deployment: &Deployment) -> bool {
    deployment.rotation.is_some()
        || deployment.transfer.is_some()
        || !deployment.placement.data.is_empty()
        || deployment.open_restart().is_some()
        || !deployment.outdated.is_empty()
        || deployment.is_catching_up()
        || deployment.warm_until().is_some()
}

/// One call of [`next`].
struct Pass<'a, T> {
    tables: &'a T,
    clocks: &'a mut Clocks,
    now: Now,
    actions: Vec<Action>,
}

impl<T: ReadTables> Pass<'_, T> {
    /// Looks at every deployment. Moves and healing are found only here, because they follow from
    /// reports, of which a few records are read for each 1,024 targets.
    fn survey(&mut self) -> Result<(), TablesError> {
        self.clocks.survey_at = Millis(self.now.monotonic.0 + SURVEY_EVERY.0);
        let mut gone = self.clocks.known();
        for environment in self.tables.scan::<Environment>(&Scan::all(), SCAN_RECORDS_MAX)? {
            let deployments = deployments_in(self.tables, &environment.name)?;
            for deployment in &deployments {
                gone.remove(&deployment.id());
                self.take_steps(deployment)?;
            }
            if deployments.is_empty() && environment.leaving.is_empty()
                || self.now.monotonic < AGENTS_RETURN_WITHIN
            {
                continue;
            }

            self.actions.extend(placement::due_moves(self.tables, &environment, &deployments)?);
            let members = members(self.tables, &environment.name)?;
            for deployment in &deployments {
                self.heal(deployment, &members)?;
                let test = clones::apply::due_test(self.tables, deployment, self.now.wall)?;
                self.actions.extend(test.map(Action::from));
            }
        }
        self.clocks.forget(&gone);
        self.actions
            .extend(clones::apply::due(self.tables, self.now.wall)?.into_iter().map(Action::from));
        Ok(())
    }

    /// Takes the steps that follow from the deployment's own record.
    fn take_steps(&mut self, deployment: &Deployment) -> Result<(), TablesError> {
        let step = self.budgeted_step(deployment)?;
        let is_in_progress = deployment.open_restart().is_some()
            || !deployment.catching_up.is_empty() && deployment.rollout.is_none();
        if step.is_some() || is_in_progress {
            self.clocks.wake_after(deployment.id(), self.now, STEP_EVERY);
        }
        self.actions.extend(step.map(Action::from));
        self.stop_warm_release(deployment);
        self.advance_data(deployment)?;
        Ok(())
    }

    /// The first step that is due among those that may stop serving instances.
    ///
    /// They share one budget, so only one is taken at a time. The step changes the deployment,
    /// which wakes it again, and the next reason then sees what is left of the budget.
    fn budgeted_step(
        &mut self,
        deployment: &Deployment,
    ) -> Result<Option<EnvironmentAction>, TablesError> {
        let batch = deployment.open_restart().map(|restart| restart.batch.clone());
        let timers = self.clocks.of(deployment.id());
        let restarting_for = timers.restart.elapsed(&batch.unwrap_or_default(), self.now);
        let catching_up_for = timers.catch_up.elapsed(&deployment.catching_up, self.now);

        if let Some(step) = steps::rotation(deployment) {
            return Ok(Some(step));
        }
        if let Some(step) = steps::restart(self.tables, deployment, restarting_for)? {
            return Ok(Some(step));
        }
        steps::catch_up(self.tables, deployment, catching_up_for)
    }

    /// A transfer waits for instances to stop and to start, which changes no deployment.
    fn advance_data(&mut self, deployment: &Deployment) -> Result<(), TablesError> {
        if let Some(transfer) = &deployment.transfer {
            let every = if transfer.is_switching { SWITCH_STEP_EVERY } else { STEP_EVERY };
            self.clocks.wake_after(deployment.id(), self.now, every);
        }
        let due = data::advance::due(self.tables, deployment, self.now.wall)?;
        self.actions.extend(due.map(Action::from));
        Ok(())
    }

    fn stop_warm_release(&mut self, deployment: &Deployment) {
        let Some((at, stop)) = steps::warm_stop(deployment) else { return };
        if at <= self.now.wall {
            self.actions.push(stop.into());
        } else {
            self.clocks.wake_after(deployment.id(), self.now, at.since(self.now.wall));
        }
    }

    fn heal(
        &mut self,
        deployment: &Deployment,
        members: &RoaringBitmap,
    ) -> Result<(), TablesError> {
        let unhealthy = &mut self.clocks.of(deployment.id()).unhealthy;
        if !deployment.is_in_use() || !precedence::allows(deployment, Activity::Healing) {
            *unhealthy = Default::default();
            return Ok(());
        }

        let targets = unhealthy.overdue(self.tables, deployment, members, self.now.monotonic)?;
        if !targets.is_empty() && healing::next_round(deployment, self.now.wall).is_some() {
            let name = deployment.environment.clone();
            let pipeline = deployment.pipeline.clone();
            self.actions.push(EnvironmentAction::Heal { name, pipeline, targets }.into());
        }
        Ok(())
    }
}

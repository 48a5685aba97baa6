//! The watch after a switch: faults that come and go while it looks, and people who end a recheck.

use swell_records::{
    command::{Action, Command},
    rollout::{RolloutAction, watch::WatchStep},
};
use swell_rules::rollout::watch::testing::{Fault, step_under};

use super::{History, Step};
use crate::state;

const FAULTS: [Fault; 7] = [
    Fault::None,
    Fault::Release,
    Fault::Release,
    Fault::Above(75),
    Fault::Above(30),
    Fault::Outage,
    Fault::Hang,
];

impl History {
    /// Lets the leader take a few steps of each watch, under one fault.
    pub(super) fn run_watches(&mut self) -> Step {
        for watched in state::deployments(&self.world.tables) {
            if watched.open_watch().is_none() || !self.faults {
                continue;
            }
            let fault = FAULTS[self.random.below(FAULTS.len())];
            for _ in 0..self.random.below(6) {
                let tables = &self.world.tables;
                let now = state::deployment(tables, &watched.environment, &watched.pipeline);
                let Some(step) = now.and_then(|now| step_under(tables, &now, fault)) else { break };
                self.lead(step)?;
            }
        }
        Ok(())
    }

    /// Without faults, every recheck must end or ask a person.
    pub(super) fn end_rechecks(&mut self) -> Step {
        for deployment in state::deployments(&self.world.tables) {
            if deployment.recheck().is_some_and(|recheck| !recheck.stage.is_held())
                && let Some(step) = step_under(&self.world.tables, &deployment, Fault::None)
            {
                self.lead(step)?;
            }
        }
        Ok(())
    }

    /// Counts the step of the watch that an applied command has taken.
    pub(super) fn note_watch(&mut self, command: &Command) {
        let Action::Rollout(RolloutAction::Watch { step, .. }) = &command.action else { return };
        self.note(match step {
            WatchStep::Begin(_) => "recheck begun",
            WatchStep::Widen(_) => "recheck went to half",
            WatchStep::Relieve => "recheck relieved the new release",
            WatchStep::Hold(..) => "recheck held",
            WatchStep::Return(..) => "recheck returned its users",
            WatchStep::Alert(_) => "watch only alerted",
            WatchStep::RollBack(_) => "watch rolled back",
            WatchStep::Repeat(_) | WatchStep::KeepWarm => return,
        });
    }
}

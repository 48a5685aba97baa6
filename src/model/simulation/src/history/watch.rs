//! The watch: faults that come and go while it looks, during rollouts, probations and rollbacks.

use swell_records::{
    command::{Action, Command},
    rollout::{
        RolloutAction,
        watch::{Depth, WatchPhase, WatchStep, Withdrawal},
    },
};
use swell_rules::rollout::watch::testing::{Fault, step_under};

use super::{History, Step};
use crate::state;

const FAULTS: [Fault; 11] = [
    Fault::None,
    Fault::Release,
    Fault::Release,
    Fault::Above(30),
    Fault::Outage,
    Fault::Hang,
    Fault::Flood,
    Fault::CalleeFlood,
    Fault::Leak,
    Fault::Percent { old: 60, new: 0 },
    Fault::Silence,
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

    /// Without faults, every withdrawal must end.
    pub(super) fn end_withdrawals(&mut self) -> Step {
        for deployment in state::deployments(&self.world.tables) {
            let phase = deployment.open_watch().map(|watch| watch.phase);
            if matches!(phase, Some(WatchPhase::Withdrawn(_) | WatchPhase::Returned(_)))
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
            WatchStep::Withdraw(Withdrawal { depth: Depth::Users, .. }) => "users withdrawn",
            WatchStep::Withdraw(_) => "withdrawal started the old release",
            WatchStep::Deepen => "withdrawal stopped the instances",
            WatchStep::Return(_) => "withdrawal returned its users",
            WatchStep::Note(_) => "watch only alerted",
            WatchStep::RollBack(_) => "watch rolled back",
            WatchStep::GoBack(_) => "release in place went back",
            WatchStep::Finish => "probation ended",
            WatchStep::Reconsider => return,
            WatchStep::GoForward(_) | WatchStep::Recover | WatchStep::KeepWarm => return,
        });
    }
}

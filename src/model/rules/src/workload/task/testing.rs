//! Plays the leader, the agents and the people for tests of tasks and protected environments.

#![allow(clippy::unwrap_used)]

use swell_records::{
    command::Action,
    fleet::observation::Progress,
    rejection::Rejection,
    rollout::{BlockReason, RolloutState, WaitReason, deployment_key},
    tables::{ReadTables as _, SCAN_RECORDS_MAX, Scan, key},
    task::{TaskAction, TaskExit, TaskRun},
};
use swell_values::{
    ids::{RolloutId, TaskId},
    principal::{Principal, Role},
    units::Millis,
};

use crate::{
    context::Applied,
    rollout::decide::{Conditions, next, promotion_step},
    testing::World,
    workload::assignment::assigned_release,
};

impl World {
    /// Proposes `action` as the holder of a token.
    pub fn by(
        &mut self,
        role: Role,
        name: &str,
        action: impl Into<Action>,
    ) -> Result<Applied, Rejection> {
        let mut command = self.command(action);
        command.principal = Principal::new(role, name);
        self.propose(command)
    }

    /// Advances a rollout until it ends or has to wait. Bakes take no time, and `is_good` says
    /// which targets become healthy.
    pub fn drive_with(
        &mut self,
        id: RolloutId,
        is_good: impl Fn(u32) -> bool,
    ) -> Option<WaitReason> {
        for _ in 0..200 {
            self.guard(id);
            let rollout = self.rollout(id);
            let mut seen = Conditions::from_state(&self.tables, &rollout, Millis(0)).unwrap();
            seen.elapsed = rollout.step_duration();
            let decided = next(&self.tables, &rollout, &seen).unwrap();
            let action: Action = match (decided.action, decided.waits_for) {
                (Some(action), _) => action.into(),
                (_, Some(WaitReason::Blocked(BlockReason::Planning))) => self.plan(id).into(),
                (_, Some(wait @ WaitReason::Blocked(BlockReason::Promotion(_)))) => {
                    match promotion_step(&self.tables, &rollout, self.now).unwrap() {
                        Some(action) => action,
                        None => return Some(wait),
                    }
                }
                (_, Some(WaitReason::Convergence { .. } | WaitReason::Restoration { .. })) => {
                    let deployment =
                        self.get(deployment_key(&rollout.environment, &rollout.pipeline));
                    for target in rollout.touched() {
                        let release = assigned_release(&deployment, Some(&rollout), target);
                        let is_healthy =
                            is_good(target) || rollout.state == RolloutState::RollingBack;
                        self.report_on(
                            &rollout.deployment_id(),
                            target,
                            release.as_ref(),
                            if is_healthy { Progress::Healthy } else { Progress::Failed },
                            true,
                        );
                    }
                    continue;
                }
                (_, wait) => return wait,
            };
            self.ok(action);
        }
        panic!("{id} does not come to rest");
    }

    /// Advances a rollout whose release works on every target. Returns the code of the wait reason,
    /// or the rollout's final state.
    pub fn drive(&mut self, id: RolloutId) -> &'static str {
        self.drive_with(id, |_| true).map_or(self.rollout(id).state.name(), |wait| wait.code())
    }

    /// All runs, oldest first.
    pub fn runs(&self) -> Vec<TaskRun> {
        self.tables.scan(&Scan::all(), SCAN_RECORDS_MAX).unwrap()
    }

    /// Proposes a step of the current attempt of a run, as the agent of its target.
    pub fn as_agent(
        &mut self,
        id: TaskId,
        step: impl FnOnce(u32) -> TaskAction,
    ) -> Result<Applied, Rejection> {
        let run: TaskRun = self.get(key(id.0));
        self.by(Role::Agent, run.target.unwrap().1.as_str(), step(run.attempt))
    }

    /// Starts the newest run.
    pub fn start_run(&mut self) -> TaskId {
        let id = self.runs().pop().unwrap().id;
        self.as_agent(id, |attempt| TaskAction::Start { id, attempt, claim: 1 }).unwrap();
        id
    }

    pub fn end_run(&mut self, id: TaskId, exit: TaskExit) {
        self.as_agent(id, |attempt| TaskAction::End {
            id,
            attempt,
            exit,
            last_output: String::new(),
            output: None,
        })
        .unwrap();
    }

    /// Starts the newest run, and ends it.
    pub fn finish_run(&mut self, exit: TaskExit) -> TaskId {
        let id = self.start_run();
        self.end_run(id, exit);
        id
    }
}

//! Migrations, scheduled jobs and commands. Agents and their processes may die at any step, answers
//! get lost, and requests arrive late.

use swell_records::task::{Decision, TaskAction, TaskExit, TaskHistory, TaskRun, TaskState};
use swell_rules::workload::task::{decide::due_step, release_of_jobs};
use swell_values::{
    principal::{Principal, Role},
    units::Millis,
};
use swell_wire::task::messages::AssignedTask;

use super::{History, Step};
use crate::state;

/// The time between two runs of the scheduled job.
const JOB_EVERY: Millis = Millis::from_secs(60);

const EXITS: [TaskExit; 7] = [
    TaskExit::Status(0),
    TaskExit::Status(0),
    TaskExit::Status(0),
    TaskExit::Status(0),
    TaskExit::Status(1),
    TaskExit::Signal(9),
    TaskExit::Vanished,
];

impl History {
    /// Lets the leader advance the open runs, and queue the jobs that are due.
    pub(super) fn lead_tasks(&mut self) -> Step {
        let now = self.wall_time();
        for run in state::open_runs(&self.world.tables) {
            if due_step(&self.world.tables, &run, now).unwrap().is_some() {
                self.lead(TaskAction::Advance { id: run.id })?;
            }
        }
        if !self.faults || !self.random.chance(10) {
            return Ok(());
        }

        let histories = Vec::from_iter(self.world.tables.records::<TaskHistory>().cloned());
        for TaskHistory { environment, pipeline, schedules, open, .. } in histories {
            let Some((task, schedule)) = schedules.into_iter().next() else { continue };
            let deployment = state::deployment(&self.world.tables, &environment, &pipeline);
            let release =
                deployment.and_then(|it| release_of_jobs(&self.world.tables, &it).unwrap());
            let after = schedule.served_until;
            let due = after.plus(JOB_EVERY);
            if release.is_some() && open.is_empty() && due <= now {
                let due = Ok(due);
                self.lead(TaskAction::RunScheduled { environment, pipeline, task, after, due })?;
            }
        }
        Ok(())
    }

    /// Lets the processes of an agent's tasks end, and lets the agent take a step for each attempt
    /// that it is assigned.
    pub(super) fn run_tasks(&mut self, agent: usize) -> Step {
        for exit in self.agents[agent].attempts.shims.values_mut().filter(|exit| exit.is_none()) {
            if !self.faults {
                *exit = Some(TaskExit::Status(0));
            } else if self.random.chance(50) {
                *exit = self.random.pick(&EXITS).cloned();
            }
        }

        if self.agents[agent].session.is_none() {
            return Ok(());
        }
        for run in state::open_runs(&self.world.tables) {
            let target = AssignedTask::of(&run).map(|(target, _)| target);
            if target.is_some() && target == self.agents[agent].target {
                self.work_on_attempt(agent, &run)?;
            }
        }
        Ok(())
    }

    /// One step of the worker for an attempt, as `agent::tasks::attempt` takes it.
    fn work_on_attempt(&mut self, agent: usize, run: &TaskRun) -> Step {
        let TaskRun { id, attempt, .. } = *run;
        let end =
            |exit| TaskAction::End { id, attempt, exit, last_output: String::new(), output: None };
        if self.faults && self.random.chance(15) {
            self.note("agent restarted");
            self.agents[agent].restart();
            return Ok(());
        }

        let has_shim = self.agents[agent].attempts.shims.contains_key(&(id, attempt));
        if self.faults && has_shim && self.random.chance(15) {
            self.note("machine replaced");
            self.replace_machine(agent);
            return Ok(());
        }

        let attempts = &mut self.agents[agent].attempts;
        let shim = attempts.shims.get(&(id, attempt)).cloned();
        match (shim, attempts.starting.get(&(id, attempt)).copied()) {
            (Some(None), _) => Ok(()),
            (Some(Some(exit)), _) => self.agent_says(agent, end(exit)).map(drop),
            (None, Some((_, true))) => self.launch(agent, run),
            (None, Some((claim, false))) => self.ask_to_start(agent, run, claim),
            // The state that an agent read may be out of date by the time it acts.
            (None, None) if run.state == TaskState::Queued || self.random.chance(30) => {
                attempts.starting.insert((id, attempt), (self.random.next(), false));
                Ok(())
            }
            (None, None) => self.agent_says(agent, end(TaskExit::Vanished)).map(drop),
        }
    }

    /// Asks the servers to commit the attempt as started. The request may be late, and its answer
    /// may be lost.
    fn ask_to_start(&mut self, agent: usize, run: &TaskRun, claim: u64) -> Step {
        let TaskRun { id, attempt, .. } = *run;
        let start = TaskAction::Start { id, attempt, claim };
        if self.faults && self.random.chance(15) {
            let mut late = self.command(start);
            late.principal = Principal::new(Role::Agent, self.agents[agent].name.as_str());
            self.in_flight.push(late);
            return Ok(());
        }

        let is_started = self.agent_says(agent, start)?.is_some();
        let is_answered = !self.faults || self.random.chance(70);
        let starting = &mut self.agents[agent].attempts.starting;
        if is_answered && is_started {
            starting.insert((id, attempt), (claim, true));
        } else if is_answered {
            starting.remove(&(id, attempt));
        }
        Ok(())
    }

    fn launch(&mut self, agent: usize, run: &TaskRun) -> Step {
        let attempts = &mut self.agents[agent].attempts;
        attempts.starting.remove(&(run.id, run.attempt));
        attempts.shims.insert((run.id, run.attempt), None);
        self.note(if run.is_migration() { "migration run" } else { "job run" });
        self.nothing_meets_migration(run)?;
        self.ledger.task_launched(&self.world.tables, run)
    }

    /// Lets a person say what became of a run with an unknown outcome.
    pub(super) fn resolve_task(&mut self) -> Step {
        let open = state::open_runs(&self.world.tables);
        let Some(run) = open.iter().find(|run| run.state == TaskState::Unknown) else {
            return Ok(());
        };
        let decisions = [Decision::Succeeded, Decision::Failed, Decision::Retry];
        let decision = *self.random.pick(&decisions).unwrap();
        let why = "checked".to_owned();
        self.attempt("task resolved", TaskAction::Resolve { id: run.id, decision, why })
    }

    /// Lets a person run a command, or cancel a run.
    pub(super) fn request_task(&mut self) -> Step {
        let open = state::open_runs(&self.world.tables);
        if let Some(run) = self.random.pick(&open)
            && self.random.chance(40)
        {
            return self.person(TaskAction::Cancel { id: run.id, why: None }).map(drop);
        }

        let Some(deployment) = self.draw_deployment() else { return Ok(()) };
        let request = TaskAction::Request {
            environment: deployment.environment,
            pipeline: deployment.pipeline,
            task: Some("report".to_owned()),
            command: Vec::new(),
            service: None,
            timeout: None,
            target: None,
            input: None,
        };
        self.person(request).map(drop)
    }
}

//! Invariants 1 and 2, and invariant 10 for builds.

use swell_records::{
    build::{Build, BuildAction, BuildState},
    command::{Action, Command},
    pipeline::Pipeline,
    tables::key,
};
use swell_rules::context::Applied;
use swell_values::subject::Subject;

use super::{Check, Checks};
use crate::{history::History, state};

impl Checks {
    pub(super) fn builds(
        &mut self,
        history: &History,
        command: &Command,
        applied: &Applied,
    ) -> Check {
        if applied.outcome.replayed {
            return Ok(());
        }
        self.fence(command)?;
        for id in state::changed_builds(applied) {
            self.build(history.world.tables.find(&key(id.0)).unwrap())?;
        }
        if matches!(command.action, Action::Build(_)) { concurrency(history) } else { Ok(()) }
    }

    pub(super) fn all_builds(&mut self, history: &History) -> Check {
        for build in history.world.tables.records() {
            self.build(build)?;
        }
        concurrency(history)
    }

    /// Invariant 2: only commands about the live attempt are applied.
    fn fence(&self, command: &Command) -> Check {
        let Action::Build(action) = &command.action else { return Ok(()) };
        let (build, attempt) = match action {
            BuildAction::Acknowledge { build, attempt, .. }
            | BuildAction::RecordPhase { build, attempt, .. }
            | BuildAction::RecordFacts { build, attempt, .. }
            | BuildAction::RecordImage { build, attempt, .. }
            | BuildAction::Succeed { build, attempt, .. }
            | BuildAction::EndAttempt { build, attempt, .. } => (build, attempt),
            _ => return Ok(()),
        };

        let live = self.live.get(build);
        if live == Some(attempt) {
            return Ok(());
        }
        Err(format!("2: attempt {attempt} of {build} was obeyed, and {live:?} is live"))
    }

    fn build(&mut self, build: &Build) -> Check {
        let live = build.attempts.iter().filter(|attempt| attempt.end.is_none()).count();
        if live > 1 || build.attempts.len() > 4 {
            return Err(format!(
                "2: {} has {live} live attempts of {}",
                build.id,
                build.attempts.len()
            ));
        }

        if build.state.is_end() && live > 0 || build.state.is_running() && live != 1 {
            return Err(format!("2: {} is {} with {live} live attempts", build.id, build.state));
        }
        if build.release.is_some() != (build.state == BuildState::ReadyToDeploy) {
            return Err(format!(
                "{} is {} with the release {:?}",
                build.id, build.state, build.release
            ));
        }

        match build.attempts.iter().find(|attempt| attempt.end.is_none()) {
            Some(live) => self.live.insert(build.id, live.number),
            None => self.live.remove(&build.id),
        };
        self.same_state(Subject::Build(build.id), build.state.name())
    }
}

/// Invariant 1: no pipeline runs more builds than its concurrency allows.
fn concurrency(history: &History) -> Check {
    let open = state::open_builds(&history.world.tables);
    for Pipeline { name, concurrency: most, .. } in history.world.tables.records() {
        let of_pipeline = open.iter().filter(|build| build.pipeline == *name);
        let at_work = of_pipeline
            .flat_map(|build| &build.attempts)
            .filter(|attempt| attempt.end.is_none())
            .count();
        if at_work > *most as usize {
            return Err(format!("1: {at_work} builds of {name} are at work, and {most} may be"));
        }
    }
    Ok(())
}

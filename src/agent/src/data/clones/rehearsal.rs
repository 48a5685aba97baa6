//! Tries a migration in a clone, with the releases before and after it. This only finds facts: the
//! servers choose the plan. Blocking.

use std::time::Duration;

use super::{
    blame::Failure,
    copy::{Copied, NotStarted, Started},
    masks::Masks,
    migration::{self, Run, Schemas},
    replay::{self, Answer, Failed},
};
use crate::data::{
    error::DataError,
    stand_in::{NO_OPEN_PORT, StandIn},
};
use swell_records::{
    clone::{
        FAILURES_MAX, FailedRoute, Findings, MigrationTrial, Obstacle, Part, ProcessFailure,
        ReleaseTrial,
    },
    task::{Effect, TaskExit},
};
use swell_values::units::Millis;
use swell_wire::{
    clone::{Candidate, RecordedRequest},
    desired::DesiredRelease,
    task::messages::OutputPart,
};

/// A replay ends after this many failed requests, because more would change nothing.
const FAILED_MAX: u32 = 20;

/// A rehearsal whose old release runs, and waits for the migration.
pub(super) struct Rehearsal<'c> {
    copied: &'c Copied,
    old_release: DesiredRelease,
    old: Started,
    /// The requests that the old release answers.
    requests: Vec<RecordedRequest>,
    pub masks: Masks,
    pub findings: Findings,
}

impl<'c> Rehearsal<'c> {
    /// Starts the running release, and learns which requests it answers.
    pub fn prepare(copied: &'c Copied, old_release: &DesiredRelease) -> Result<Self, DataError> {
        let mut rehearsal = Self {
            copied,
            old: copied.start(std::slice::from_ref(old_release))?,
            old_release: old_release.clone(),
            requests: Vec::new(),
            masks: Masks::default(),
            findings: Findings::default(),
        };
        rehearsal.learn_requests()?;
        Ok(rehearsal)
    }

    fn learn_requests(&mut self) -> Result<(), DataError> {
        let recorded: Vec<RecordedRequest> = self.copied.call("requests", &())?;
        self.masks = Masks::of(&recorded);
        self.requests = replay::stable(&self.old.healthy, &recorded)?;
        self.findings.requests = self.requests.len() as u32;
        Ok(())
    }

    /// Tries `candidate`. The findings so far remain if this fails.
    pub fn run(&mut self, candidate: &Candidate) -> Result<(), DataError> {
        if self.requests.is_empty() {
            self.learn_requests()?;
        }
        if !self.migrate(candidate)? {
            return Ok(());
        }
        if let Some(lack) = self.missing_baseline() {
            self.note(lack);
        } else if self.requests.is_empty() && !self.old.healthy.is_empty() {
            self.note(Obstacle::NoRequests);
        }

        // The old release first meets the migration as it would in a canary, while it runs.
        let old = std::mem::take(&mut self.old);
        let had_started = Vec::from_iter(old.healthy.iter().map(|it| it.instance.service.clone()));
        self.findings.old = self.replay(&old.healthy)?;
        self.findings.old.stop = millis(old.stop());

        let may_start = |failure: &NotStarted| {
            had_started.contains(&failure.service)
                || !self.old_release.services.contains_key(&failure.service)
        };
        let mut new = self.copied.start(std::slice::from_ref(&candidate.release))?;
        let is_complete = new.failed.is_empty();
        new.failed.retain(may_start);
        self.findings.new = self.judge(&new)?;
        self.findings.new.start = is_complete.then_some(millis(new.took));
        if self.findings.new.is_broken() || self.findings.old.is_broken() {
            return Ok(());
        }

        // A rollback would start it again, on what the new release has written.
        self.findings.new.stop = millis(new.stop());
        let mut again = self.copied.start(std::slice::from_ref(&self.old_release))?;
        again.failed.retain(|failure| had_started.contains(&failure.service));
        let start = again.failed.is_empty().then_some(millis(again.took));
        self.findings.old =
            ReleaseTrial { start, stop: self.findings.old.stop, ..self.judge(&again)? };
        Ok(())
    }

    /// Runs the migration, and returns whether it has succeeded and may have changed something.
    fn migrate(&mut self, candidate: &Candidate) -> Result<bool, DataError> {
        let before = Schemas::read(self.copied);
        let users = (&self.old.healthy[..], &self.requests[..]);
        let Run { exit, took, output, has_tried_outside } =
            migration::run(self.copied, candidate, &before, users, &mut self.findings.lock)?;
        let took = millis(took);

        if exit != TaskExit::Status(0) {
            let text = String::from_utf8_lossy(&output);
            let failure = Failure {
                exit: Some(&exit),
                timeout: candidate.timeout,
                lack: self.missing_baseline().or_else(|| lack_of(self.copied)),
                ..self.failure(Part::Migration, &text, has_tried_outside)
            };
            match failure.excuse() {
                Some(obstacle) => self.note(obstacle),
                None => {
                    let failure = Some(self.process_failure(Some(exit), output));
                    let effect = Effect::Unknown;
                    self.findings.migration = Some(MigrationTrial { took, effect, failure });
                }
            }
            return Ok(false);
        }

        let after = Schemas::read(self.copied);
        let effect = before.effect_until(&after);
        self.findings.schema = before.changes_until(&after);
        self.findings.migration = Some(MigrationTrial { took, effect, failure: None });
        Ok(effect != Effect::Unchanged)
    }

    /// Says so if a service of the old release did not start, even before the migration.
    fn missing_baseline(&self) -> Option<Obstacle> {
        self.old.failed.first().map(|failure| Obstacle::NoBaseline(failure.service.clone()))
    }

    /// What shows whether the release that has `started` works.
    fn judge(&mut self, started: &Started) -> Result<ReleaseTrial, DataError> {
        for NotStarted { service, exit, output, answer, has_tried_outside } in &started.failed {
            let output =
                [&output[..], b"\n", answer.lines().next().unwrap_or("").as_bytes()].concat();
            let text = String::from_utf8_lossy(&output);
            let failure = self.failure(Part::Service(service.clone()), &text, *has_tried_outside);
            // A service that runs and has never opened its port may only be slow here.
            let is_slow = exit.is_none() && answer == NO_OPEN_PORT;
            let lack = is_slow.then(|| Obstacle::Killed(Part::Service(service.clone())));
            let lack = lack.or_else(|| lack_of(self.copied));
            match (Failure { exit: exit.as_ref(), lack, ..failure }).excuse() {
                Some(obstacle) => self.note(obstacle),
                None => {
                    let failure = self.process_failure(exit.clone(), output);
                    let not_started = Some((service.clone(), failure));
                    return Ok(ReleaseTrial { not_started, ..ReleaseTrial::default() });
                }
            }
        }
        self.replay(&started.healthy)
    }

    /// Sends each request that worked before the migration to `services`.
    fn replay(&mut self, services: &[StandIn]) -> Result<ReleaseTrial, DataError> {
        let mut trial = ReleaseTrial::default();
        for request in self.requests.clone() {
            let Some(service) = replay::addressee(services, &request) else { continue };
            let Some(failed) = replay::check(service, &request)? else { continue };
            let part = Part::Route(request.route.clone());
            let exit = service.exit()?;
            let failure = self.failure(part, &failed.output, failed.has_tried_outside);
            if let Some(obstacle) = (Failure { exit: exit.as_ref(), ..failure }).excuse() {
                self.note(obstacle);
                continue;
            }
            if failed.answer == Answer::Late {
                self.note(Obstacle::TimeLimit(millis(replay::TIMEOUT)));
                break;
            }

            trial.failed += 1;
            let is_listed = trial.routes.iter().any(|it| it.route == request.route);
            if !is_listed && trial.routes.len() < FAILURES_MAX {
                trial.routes.push(self.failed_route(request, failed));
            }
            if trial.failed == FAILED_MAX {
                break;
            }
        }
        Ok(trial)
    }

    fn failure<'f>(&self, part: Part, output: &'f str, has_tried_outside: bool) -> Failure<'f>
    where
        'c: 'f,
    {
        Failure {
            part,
            exit: None,
            output,
            has_tried_outside,
            has_run_out_of_memory: self.copied.has_run_out_of_memory(),
            lack: None,
            timeout: millis(replay::TIMEOUT),
            target: &self.copied.host.context.host.info.name,
        }
    }

    fn note(&mut self, obstacle: Obstacle) {
        if !self.findings.obstacles.contains(&obstacle) {
            self.findings.obstacles.push(obstacle);
        }
    }

    fn process_failure(&self, exit: Option<TaskExit>, output: Vec<u8>) -> ProcessFailure {
        // Masks come first, because the cut may leave a part of a value.
        let bytes = self.masks.apply(&String::from_utf8_lossy(&output)).into_bytes();
        let lines = OutputPart { offset: 0, bytes }.last_lines();
        let start = lines.ceil_char_boundary(lines.len().saturating_sub(1400));
        ProcessFailure { exit, output: lines[start..].to_owned() }
    }

    /// Keeps only the type and the place of the exception. Its message may quote the request.
    fn failed_route(&self, request: RecordedRequest, failed: Failed) -> FailedRoute {
        let is_in_name = |it: char| it.is_ascii_alphanumeric() || "._:\\".contains(it);
        let error = failed.error.as_ref();
        let name = error.and_then(|error| error.message.split(|it| !is_in_name(it)).next());
        let name = name.map(|name| name.trim_end_matches(':')).filter(|name| !name.is_empty());
        let source = error.and_then(|error| error.frame.as_ref()).map(|frame| &frame.source);
        FailedRoute {
            service: request.service,
            route: request.route,
            status: if let Answer::Status(status) = failed.answer { Some(status) } else { None },
            exception: name.map(|name| self.masks.apply(name)),
            place: source.map(|it| format!("{}:{}", self.masks.apply(&it.file), it.line)),
        }
    }
}

/// What the real deployment has, and a process may miss in this clone.
pub(super) fn lack_of(copied: &Copied) -> Option<Obstacle> {
    let host = &copied.host.context.host;
    if host.confinement.has_grants(&copied.seal.key.deployment) {
        return Some(Obstacle::NoGrants(host.info.name.clone()));
    }
    copied.volumes.iter().any(|volume| volume.is_empty).then_some(Obstacle::EmptyVolume)
}

pub(super) fn millis(time: Duration) -> Millis {
    Millis(time.as_millis() as u64)
}

//! Pushes, and runners that build, fail, disappear and cancel.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{AttemptEnd, Build, BuildAction, BuildFailure, Cause, Phase, Resources},
    tables::key,
};
use swell_rules::testing::{artifact, commit, lost, phase_record};
use swell_values::{
    ids::{BuildId, PipelineName, ReleaseId},
    subject::Subject,
    testing::name,
};

use super::{History, Step, files::Origin, setup::LOSSES_OFTEN};
use crate::{features::Feature, state};

impl History {
    pub(super) fn builds(&mut self) -> Step {
        let builds = state::open_builds(&self.world.tables);
        if builds.is_empty() || self.random.chance(20) {
            return if self.faults { self.push() } else { Ok(()) };
        }

        for _ in 0..2 {
            let open = state::open_builds(&self.world.tables);
            // In histories that lose runners often, builds run one after another, so that some
            // builds use up all their attempts.
            let oldest = if self.losses == LOSSES_OFTEN { open.first() } else { None };
            if let Some(build) = oldest.or(self.random.pick(&open)).copied().cloned() {
                self.build(build)?;
            }
        }
        Ok(())
    }

    fn push(&mut self) -> Step {
        let number = if self.random.chance(20) {
            self.next_commit
        } else {
            self.next_commit.wrapping_add(1)
        };
        self.next_commit = number;

        let again = self.random.chance(10);
        let git_ref = if self.random.chance(80) {
            "refs/heads/main"
        } else if number % 3 == 0 {
            "refs/pull/7/head"
        } else {
            "refs/heads/next"
        };

        let cause = if self.random.chance(90) { Cause::Push } else { Cause::Manual };
        let pipeline = self.random.pick(&self.pipelines).unwrap().clone();
        let resources = Resources::default();
        let commit = commit(number);
        if self.random.chance(15) {
            self.note("artifact imported");
            let file = self.draw_file(&pipeline, Origin::Script);
            return self.import(&pipeline, number, git_ref, file);
        }

        self.person(BuildAction::Request {
            pipeline,
            commit,
            git_ref: git_ref.into(),
            cause,
            again,
            no_cache: false,
            resources,
        })
        .map(drop)
    }

    /// Makes a release of a new commit, which no environment deploys by itself.
    pub(super) fn push_quietly(
        &mut self,
        pipeline: &PipelineName,
    ) -> Result<Option<ReleaseId>, String> {
        let file = self.draw_usual_file(pipeline);
        self.next_commit = self.next_commit.wrapping_add(1);
        let before = self.releases[pipeline].len();
        let branch = if self.is_settling { "refs/heads/main" } else { "refs/heads/next" };
        self.import(pipeline, self.next_commit, branch, file)?;
        Ok(self.releases[pipeline].get(before).cloned())
    }

    /// Makes a release of the commit `number` without a build.
    pub(super) fn import(
        &mut self,
        pipeline: &PipelineName,
        number: u8,
        git_ref: &str,
        file: PipelineFile,
    ) -> Step {
        let pushed = self.person(BuildAction::ImportArtifact {
            pipeline: pipeline.clone(),
            commit: commit(number),
            git_ref: git_ref.into(),
            artifact: artifact(number),
            file: Box::new(file),
            skips_auto: self.is_settling,
        })?;
        if let Some(Subject::Build(id)) = pushed.map(|pushed| pushed.outcome.subject) {
            self.remember_release(pipeline, id);
        }
        Ok(())
    }

    fn remember_release(&mut self, pipeline: &PipelineName, build: BuildId) {
        let release = self.world.get::<Build>(key(build.0)).release;
        let known = self.releases.entry(pipeline.clone()).or_default();
        known.extend(release.filter(|release| !known.contains(release)));
    }

    pub(super) fn build(&mut self, build: Build) -> Step {
        let id = build.id;
        if self.faults && self.random.chance(4) {
            self.note("build canceled");
            return self.person(BuildAction::Cancel { build: id, why: None }).map(drop);
        }

        let runner = name(if self.random.chance(50) { "r1" } else { "r2" });
        if build.live_attempt().is_none() || self.faults && self.random.chance(5) {
            return self.lead(BuildAction::Assign { build: id, runner });
        }

        let Some(live) = build.live_attempt() else { return Ok(()) };
        let attempt = live.number;
        if self.faults && self.random.chance(5) {
            self.note("fenced attempt spoke");
            let attempt =
                if attempt > 1 && self.random.chance(70) { attempt - 1 } else { attempt + 1 };
            return self.lead(BuildAction::EndAttempt {
                build: id,
                attempt,
                end: lost(),
                log: None,
            });
        }

        if build.cancel_requested && self.random.chance(50) {
            return self.lead(BuildAction::EndAttempt {
                build: id,
                attempt,
                end: AttemptEnd::Canceled,
                log: None,
            });
        }

        // In histories that lose runners often, every attempt of a build is lost at the same phase.
        let is_due = self.losses < LOSSES_OFTEN || live.phases.len() as u64 == id.0 % 6;
        if self.faults && is_due && self.random.chance(self.losses) {
            self.note("runner lost");
            return self.lead(BuildAction::EndAttempt {
                build: id,
                attempt,
                end: lost(),
                log: None,
            });
        }

        if !live.acknowledged {
            return self.lead(BuildAction::Acknowledge { build: id, attempt, unisolated: None });
        }
        if self.faults && self.random.chance(6) {
            let phase = *self.random.pick(&Phase::ALL).unwrap();
            let failure = BuildFailure {
                phase,
                reason: "exit 2".into(),
                hint: String::new(),
                output: "x".repeat(9000),
            };
            let end = if self.random.chance(50) {
                AttemptEnd::TimedOut(failure)
            } else {
                AttemptEnd::Failed(failure)
            };
            return self.lead(BuildAction::EndAttempt { build: id, attempt, end, log: None });
        }

        if self.faults && self.random.chance(5) {
            self.note("phase out of order");
            let phase = phase_record(*self.random.pick(&Phase::ALL).unwrap());
            return self.lead(BuildAction::RecordPhase { build: id, attempt, phase });
        }

        let last = live.phases.iter().map(|ended| ended.phase).max();
        match Phase::ALL.into_iter().find(|phase| last.is_none_or(|last| *phase > last)) {
            Some(next) => self.lead(BuildAction::RecordPhase {
                build: id,
                attempt,
                phase: phase_record(next),
            }),
            None => self.succeed(&build, attempt),
        }
    }

    fn succeed(&mut self, build: &Build, attempt: u32) -> Step {
        let has_base = self.has(Feature::Images) && self.has_base(&build.pipeline);
        let origin = if has_base { Origin::Dockerfile } else { Origin::Script };
        let file = self.draw_file(&build.pipeline, origin);
        let images = self.record_images(build, attempt, &file)?;
        let number = u8::from_str_radix(&build.commit.as_str()[38..], 16).unwrap();
        let succeed = BuildAction::Succeed {
            build: build.id,
            attempt,
            artifact: artifact(number),
            file: Box::new(file),
            log: None,
        };

        self.lead(succeed)?;
        self.remember_release(&build.pipeline, build.id);
        if has_base { self.check_built_images(build.id, &images) } else { Ok(()) }
    }
}

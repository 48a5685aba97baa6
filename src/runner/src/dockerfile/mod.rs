//! Runs the steps of a Dockerfile. `swell_dockerfile` plans them, and `built` caches their layers.
//!
//! - `project`: reads the Dockerfile and its context, and plans the build
//! - `arguments`: the values that a Dockerfile gets from its build
//! - `step`: finds a step in the cache, or runs it; `work`: the bounds and failures of a step
//! - `sources`: picks the files that a step reads; `copy`: places files in an image
//! - `add`: downloads files, and unpacks archives
//! - `command`: runs a command in a container; `scaffold`: what the container needs in its image
//! - `network`: the hosts that a container reaches, and the CAs that it trusts
//! - `export`: turns what a step changed into a layer
//! - `mounted_files`: turns the `files` of a service into a layer
//! - `test_phase`: runs `[test]` in the finished image
//! - `accessory_root`: the files of an accessory that runs beside the tests
//!
//! A restarted runner begins at the first step again. It finds all finished steps in the cache, and
//! kills and repeats the one that was running.

mod accessory_root;
mod add;
mod arguments;
mod command;
mod copy;
mod export;
mod mounted_files;
mod network;
mod project;
mod scaffold;
mod sources;
mod step;
mod test_phase;
mod work;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::work::CORRECT_IT;
use self::{
    project::Project,
    sources::SourceTree,
    work::{Limits, failed, in_line},
};
use crate::{
    folder::{CheckedOut, now},
    run::{Run, Stop, lost},
};
use swell_dockerfile::{Action, Base, Mount, Plan, Source, Step};
use swell_pipeline_file::{MAIN_IMAGE, PipelineFile};
use swell_records::build::{Phase, PhaseRecord};
use swell_sandbox::runtime;
use swell_system::error_chain::chain;
use swell_values::{
    image::{ImageName, LAYERS_MAX, Layer, architecture},
    units::Millis,
};

/// A Dockerfile that is being built.
struct Build<'a> {
    file: &'a PipelineFile,
    context: SourceTree,
    /// The layers of each image that the plan names, from the bottom up.
    images: BTreeMap<ImageName, Vec<Layer>>,
    /// The layers of each finished stage.
    stages: Vec<Vec<Layer>>,
    /// The secrets that any step of any image mounts.
    mounted_secrets: BTreeSet<String>,
    limits: Limits,
}

/// How many of the steps of all Dockerfiles have begun.
struct Progress {
    begun: usize,
    total: usize,
}

impl Build<'_> {
    /// The layers of `source`. The context has none.
    fn layers_of(&self, source: &Source) -> Vec<Layer> {
        let layers = match source {
            Source::Context | Source::Scratch => None,
            Source::Image(name) => self.images.get(name),
            Source::Stage(index) => self.stages.get(*index),
        };
        layers.cloned().unwrap_or_default()
    }
}

impl Run {
    /// Runs the build phase of a Dockerfile, unless it has ended.
    pub(crate) async fn run_dockerfile(&mut self, checkout: &CheckedOut) -> Result<(), Stop> {
        if self.record.has_ended(Phase::Build) {
            return Ok(());
        }
        self.acknowledged().await?;
        swell_system::crash::point("attempt::before_phase");
        self.begin(Phase::Build).await?;
        if let Some(why) = &self.context.unisolated {
            let reason = format!(
                "this runner cannot start containers ({why}), so it cannot build a Dockerfile"
            );
            return Err(failed(reason, "run the runner as root"));
        }
        self.kill_interrupted_step().await?;

        let file = &checkout.file;
        let limits = Limits::new(self.context.options.caps.grant(file), self.record.spent);
        // A mistake in the last Dockerfile should not have to wait for the steps of the others.
        let mut projects = Vec::new();
        for build in file.image_builds() {
            projects.push(self.plan_project(file, build, &limits).await?);
        }
        loop {
            match self.build_all(file, &projects, &limits).await {
                Err(Stop::CacheMiss) => {}
                built => break built?,
            }
        }

        self.record.spent = limits.spent();
        let begun = self.begin(Phase::Build).await?;
        let ended = PhaseRecord { ended_at: Some(now()), exit_code: Some(0), ..begun };
        self.end_well(ended, Millis(0)).await?;
        swell_system::crash::point("attempt::phase_done");
        Ok(())
    }

    /// Ends the container that an earlier process of the runner left running.
    async fn kill_interrupted_step(&mut self) -> Result<(), Stop> {
        let Some(running) = self.record.running.take() else { return Ok(()) };
        let cleared = runtime::clear(&self.folder.log().join(running.segment)).await;
        cleared.map_err(|error| lost(format!("a step could not be ended: {}", chain(&error))))?;
        self.line(Phase::Build, "the runner restarted, so the unfinished step runs again")
    }

    /// Builds the images one after the other. They share the build's memory and processors, its
    /// cache of steps, and one numbering of them.
    async fn build_all(
        &mut self,
        file: &PipelineFile,
        projects: &[Project],
        limits: &Limits,
    ) -> Result<(), Stop> {
        let all_steps = || projects.iter().flat_map(|project| steps_of(&project.plan));
        let mut progress = Progress { begun: 0, total: all_steps().count() };
        for project in projects {
            if projects.len() > 1 {
                let line = format!("building {}", project.path);
                self.line(Phase::Build, &line)?;
            }
            let mut build = Build {
                file,
                context: project.context.clone(),
                images: project.images.clone(),
                stages: Vec::new(),
                mounted_secrets: mounted_secrets(all_steps()),
                limits: limits.clone(),
            };
            self.build_plan(&mut build, project, &mut progress).await?;
            self.fetch_for_later(file, &project.name).await?;
        }
        Ok(())
    }

    /// Runs all stages of one Dockerfile, and hands over the image.
    async fn build_plan(
        &mut self,
        build: &mut Build<'_>,
        project: &Project,
        progress: &mut Progress,
    ) -> Result<(), Stop> {
        let Project { plan, path, .. } = project;
        let steps: Vec<&Step> = steps_of(plan).collect();
        let last_command = steps.iter().rposition(|step| matches!(step.action, Action::Run(_)));
        let mut index = 0;
        let is_one_of_several = progress.total > steps.len();
        let image = match project.name.as_str() {
            MAIN_IMAGE if is_one_of_several => "[build]",
            name => name,
        };

        for stage in &plan.stages {
            self.line(Phase::Build, &stage.text)?;
            let name = if plan.stages.len() > 1 { stage.name.as_str() } else { "" };
            let name = format!("{image} {name}");
            let mut layers = build.layers_of(&match &stage.base {
                Base::Scratch => Source::Scratch,
                Base::Image(name) => Source::Image(name.clone()),
                Base::Stage(index) => Source::Stage(*index),
            });

            for step in &stage.steps {
                let is_before_command = last_command.is_some_and(|last| index < last);
                index += 1;
                progress.begun += 1;
                self.begin_step(progress.begun, progress.total, name.trim(), &step.text)?;
                build.limits.begin_step(&step.text);
                let done = Box::pin(self.run_step(build, &layers, step, is_before_command)).await;
                layers.extend(done.map_err(|stop| in_line(stop, path, step.line))?);
                if layers.len() > LAYERS_MAX {
                    let reason = format!("the image would have more than {LAYERS_MAX} layers");
                    let stop = failed(reason, "join steps, such as several RUN with `&&`");
                    return Err(in_line(stop, path, step.line));
                }
            }
            build.stages.push(layers);
        }

        let layers = build.stages.pop().unwrap_or_default();
        if layers.is_empty() {
            let reason = format!("the image of {path} has no files");
            return Err(failed(reason, "copy the program into the last stage"));
        }
        let diff_ids: Vec<_> = layers.iter().map(|layer| layer.diff_id).collect();
        let config = plan.config.to_oci_json(architecture(std::env::consts::ARCH), &diff_ids);
        self.finish_image(&project.name, config, layers, project.images.keys().cloned().collect())
            .await
    }
}

fn steps_of(plan: &Plan) -> impl Iterator<Item = &Step> {
    plan.stages.iter().flat_map(|stage| &stage.steps)
}

fn mounted_secrets<'p>(steps: impl Iterator<Item = &'p Step>) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    for step in steps {
        let Action::Run(command) = &step.action else { continue };
        for mount in &command.mounts {
            if let Mount::Secret { id, .. } = mount {
                ids.insert(id.clone());
            }
        }
    }
    ids
}

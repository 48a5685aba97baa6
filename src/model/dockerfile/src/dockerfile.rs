//! A parsed Dockerfile, and the questions that others ask of it.

use std::collections::{BTreeMap, BTreeSet};

use swell_values::image::ImageName;

use crate::{
    config::Config,
    error::{Error, quoted},
    instruction::{Instruction, Kind},
    lines,
    plan::{Action, Base, Mount, Options, Plan, Stage, variables_named_in},
    planner::{self, Document, Findings, Section},
};

/// The most stages in a file. It bounds the depth to which the planner recurses.
const STAGES_MAX: usize = 200;

/// The most images that one build uses.
const IMAGES_MAX: usize = 64;

/// A Dockerfile whose syntax is correct.
#[derive(Debug, Clone)]
pub struct Dockerfile(Document);

/// What a Dockerfile says about its target, as far as that is known without its base images.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// The names of all stages.
    pub stages: Vec<String>,
    /// The images that the target needs.
    pub base_images: Vec<String>,
    /// The image that the target extends, directly or through other stages.
    pub base: Option<String>,
    /// The target's configuration, as if its base image had none.
    pub config: Config,
    /// The arguments that get a value neither from the file nor from the options.
    pub args_without_default: BTreeSet<String>,
    /// The ids of the secrets that commands mount.
    pub secrets: BTreeSet<String>,
    /// The text of each `RUN` that the target needs.
    pub commands: Vec<String>,
    /// Why the target cannot be built, if that is certain already.
    pub refusal: Option<Error>,
}

impl Dockerfile {
    /// Parses `text`. Fails if the syntax is wrong in any stage, needed or not.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let text = lines::checked_text(text)?;
        let escape = lines::read_directives(text)?;
        let variables = variables_named_in(text);
        let mut document =
            Document { escape, variables, global_args: Vec::new(), sections: Vec::new() };
        for line in lines::read(text, escape)? {
            append(&mut document, Instruction::parse(&line, escape)?)?;
        }
        if document.sections.is_empty() {
            return Err(Error::at(0, "the file has no FROM; begin it with `FROM IMAGE`"));
        }
        Ok(Self(document))
    }

    /// The images that the target needs, named as the file names them.
    ///
    /// An `ONBUILD` in a base image can name a further image. So call this again with the
    /// configurations of the result as `known`, until it returns nothing new.
    pub fn base_images(
        &self,
        options: &Options,
        known: &BTreeMap<ImageName, Config>,
    ) -> Result<BTreeSet<ImageName>, Error> {
        Ok(self.walk(options, known)?.images)
    }

    /// Plans the build. `bases` must hold the configuration of each of the
    /// [base images](Self::base_images).
    pub fn plan(
        &self,
        options: &Options,
        bases: &BTreeMap<ImageName, Config>,
    ) -> Result<Plan, Error> {
        let mut found = self.walk(options, bases)?;
        if let Some(missing) = found.images.iter().find(|image| !bases.contains_key(image)) {
            return Err(Error::at(0, format!("the image `{missing}` is missing; import it")));
        }
        for name in options.args.keys() {
            if !found.declared_args.contains(name) && !planner::is_proxy_arg(name) {
                let name = quoted(name);
                found.warnings.push(format!("no ARG of this build uses the argument {name}"));
            }
        }
        let config = found.scopes.pop().unwrap_or_default().config;
        Ok(Plan { stages: found.stages, config, warnings: found.warnings })
    }

    /// Describes the target. It skips the instructions that it cannot plan.
    pub fn summary(&self, options: &Options) -> Summary {
        let mut found = planner::walk(&self.0, options, &BTreeMap::new());
        let mut summary = Summary {
            stages: self.0.sections.iter().map(|section| section.name.clone()).collect(),
            base_images: found.images.iter().map(ImageName::to_string).collect(),
            base: image_under_target(&found.stages).map(ImageName::to_string),
            config: found.scopes.pop().unwrap_or_default().config,
            args_without_default: found.unset_args,
            refusal: found.refusal,
            ..Summary::default()
        };
        for step in found.stages.into_iter().flat_map(|stage| stage.steps) {
            let Action::Run(run) = step.action else { continue };
            summary.commands.push(step.text);
            for mount in run.mounts {
                if let Mount::Secret { id, .. } = mount {
                    summary.secrets.insert(id);
                }
            }
        }
        summary
    }

    fn walk(
        &self,
        options: &Options,
        bases: &BTreeMap<ImageName, Config>,
    ) -> Result<Findings, Error> {
        let mut found = planner::walk(&self.0, options, bases);
        if let Some(refusal) = found.refusal.take() {
            return Err(refusal);
        }
        if found.images.len() > IMAGES_MAX {
            return Err(Error::at(
                0,
                format!("the build uses over {IMAGES_MAX} images; use fewer"),
            ));
        }
        Ok(found)
    }
}

fn append(document: &mut Document, instruction: Instruction) -> Result<(), Error> {
    let count = document.sections.len();
    match (&instruction.kind, document.sections.last_mut()) {
        (Kind::From { .. }, _) if count == STAGES_MAX => {
            let why = format!("the file has more than {STAGES_MAX} stages; split it");
            return Err(Error::at(instruction.line, why));
        }
        (Kind::From { image, name }, _) => document.sections.push(Section {
            name: name.clone().unwrap_or_else(|| format!("stage-{count}")),
            image: image.clone(),
            from: instruction,
            instructions: Vec::new(),
        }),
        (_, Some(section)) => section.instructions.push(instruction),
        (Kind::Arg(_), None) => document.global_args.push(instruction),
        (_, None) => {
            let why = "only ARG can come before the first FROM; move the instruction below it";
            return Err(Error::at(instruction.line, why));
        }
    }
    Ok(())
}

fn image_under_target(stages: &[Stage]) -> Option<&ImageName> {
    let mut stage = stages.last()?;
    loop {
        match &stage.base {
            Base::Scratch => return None,
            Base::Image(image) => return Some(image),
            Base::Stage(earlier) => stage = stages.get(*earlier)?,
        }
    }
}

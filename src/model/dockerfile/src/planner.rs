//! Walks from the target to the stages that it needs, and plans their instructions in order.
//!
//! It can do without the configurations of base images. That is how a build learns which images to
//! ask for, and how `swell init` reads a file.

use std::collections::{BTreeMap, BTreeSet};

use swell_values::image::{ImageName, architecture};

use crate::{
    config::Config,
    copy,
    error::{Checked, Error, quoted},
    expand::Budget,
    instruction::{Command, Instruction, Kind},
    lines::Heredoc,
    plan::{Action, Base, Options, Source, Stage, Step, Workdir},
    run::{self, MountOptions},
    scope::Scope,
    settings,
};

/// The most steps in one plan.
const STEPS_MAX: usize = 1000;

/// What `TARGETARCH` is while no runner is known.
const USUAL_ARCHITECTURE: &str = "amd64";

/// The build arguments that reach every command without an `ARG`, in upper or lower case.
const PROXY_ARGS: [&str; 5] = ["HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY"];

/// A parsed Dockerfile.
#[derive(Debug, Clone)]
pub(crate) struct Document {
    pub escape: char,
    /// The variables of the build that the file can get.
    pub variables: Vec<&'static str>,
    /// The instructions before the first `FROM`.
    pub global_args: Vec<Instruction>,
    /// Never empty.
    pub sections: Vec<Section>,
}

/// A stage as it is written.
#[derive(Debug, Clone)]
pub(crate) struct Section {
    /// The name after `AS` in lower case, or else `stage-N`.
    pub name: String,
    pub image: String,
    pub from: Instruction,
    pub instructions: Vec<Instruction>,
}

/// What a walk found.
#[derive(Default)]
pub(crate) struct Findings {
    pub stages: Vec<Stage>,
    /// The scope at the end of each of `stages`.
    pub scopes: Vec<Scope>,
    pub images: BTreeSet<ImageName>,
    /// The arguments that an `ARG` declared.
    pub declared_args: BTreeSet<String>,
    /// Those among them that got no value.
    pub unset_args: BTreeSet<String>,
    pub warnings: Vec<String>,
    /// The first instruction that cannot be planned, whatever the unknown base images hold.
    pub refusal: Option<Error>,
}

/// Plans the target of `options`. A base that is not in `bases` counts as empty.
pub(crate) fn walk(
    document: &Document,
    options: &Options,
    bases: &BTreeMap<ImageName, Config>,
) -> Findings {
    let budget = Budget::default();
    let mut planner = Planner {
        document,
        options,
        bases,
        budget: &budget,
        globals: Scope::default(),
        planned: BTreeMap::new(),
        steps: 0,
        found: Findings::default(),
    };
    if let Err(error) = planner.plan_target() {
        planner.found.refusal.get_or_insert(error);
    }
    planner.found
}

pub(crate) fn is_proxy_arg(name: &str) -> bool {
    PROXY_ARGS.iter().any(|proxy| proxy.eq_ignore_ascii_case(name))
}

struct Planner<'a> {
    document: &'a Document,
    options: &'a Options,
    bases: &'a BTreeMap<ImageName, Config>,
    budget: &'a Budget,
    /// The predefined arguments, and those before the first `FROM`.
    globals: Scope,
    /// For each section that is planned, the index of its stage.
    planned: BTreeMap<usize, usize>,
    steps: usize,
    found: Findings,
}

impl Planner<'_> {
    fn plan_target(&mut self) -> Result<(), Error> {
        let target = self.target().map_err(|why| Error::at(0, why))?;
        self.predefine_args(&self.document.sections[target].name);
        for instruction in &self.document.global_args {
            let Kind::Arg(args) = &instruction.kind else { continue };
            let mut globals = std::mem::take(&mut self.globals);
            let declared = self.declare(args, &mut globals);
            self.globals = globals;
            declared.map_err(|why| Error::at(instruction.line, why))?;
        }
        self.stage(target);
        Ok(())
    }

    fn target(&self) -> Checked<usize> {
        let sections = &self.document.sections;
        let Some(name) = &self.options.target else { return Ok(sections.len() - 1) };
        self.section_named(name, sections.len()).ok_or_else(|| {
            let names: Vec<_> = sections.iter().map(|section| section.name.as_str()).collect();
            let names = quoted(&names.join(", "));
            format!(
                "the file has no stage {}; set `[build] target` to one of {names}",
                quoted(name)
            )
        })
    }

    /// The last section called `name` among the first `count`.
    fn section_named(&self, name: &str, count: usize) -> Option<usize> {
        let sections = &self.document.sections[..count];
        sections.iter().rposition(|section| section.name.eq_ignore_ascii_case(name))
    }

    fn predefine_args(&mut self, target: &str) {
        let architecture = match self.options.architecture.as_str() {
            "" => USUAL_ARCHITECTURE,
            known => known,
        };
        let platform = format!("linux/{architecture}");
        let values = [
            ("PLATFORM", platform.as_str()),
            ("OS", "linux"),
            ("OSVERSION", ""),
            ("ARCH", architecture),
            ("VARIANT", ""),
        ];
        let variables = &mut self.globals.variables;
        for (suffix, value) in values {
            variables.insert(format!("BUILD{suffix}"), value.to_owned());
            variables.insert(format!("TARGET{suffix}"), value.to_owned());
        }
        variables.insert("TARGETSTAGE".to_owned(), target.to_owned());
        for (name, value) in variables {
            if let Some(given) = self.options.args.get(name) {
                value.clone_from(given);
                self.found.declared_args.insert(name.clone());
            }
        }
    }

    /// Applies an `ARG`. The build's value comes first, then the default, then the global value.
    fn declare(&mut self, args: &[(String, Option<String>)], scope: &mut Scope) -> Checked<()> {
        for (name, default) in args {
            self.found.declared_args.insert(name.clone());
            let is_of_build = self.document.variables.contains(&name.as_str());
            let of_build = if is_of_build { self.options.variables.get(name) } else { None };
            let value = match (self.options.args.get(name).or(of_build), default) {
                (Some(given), _) => Some(given.clone()),
                (None, Some(word)) => {
                    Some(scope.expander(self.document.escape, self.budget).word(word)?)
                }
                (None, None) => self.globals.variables.get(name).cloned(),
            };
            if let Some(value) = value {
                self.budget.spend(value.len())?;
                scope.set_variable(name, &value)?;
            } else if !scope.variables.contains_key(name) && !is_proxy_arg(name) && !is_of_build {
                self.found.unset_args.insert(name.clone());
            }
        }
        Ok(())
    }

    /// Plans the section `index` unless that is done, and returns the index of its stage. It
    /// recurses only into earlier sections.
    fn stage(&mut self, index: usize) -> usize {
        if let Some(stage) = self.planned.get(&index) {
            return *stage;
        }
        let section = &self.document.sections[index];
        let line = section.from.line;
        let (base, mut scope) = self.base(index).unwrap_or_else(|why| {
            self.found.refusal.get_or_insert(Error::at(line, why));
            (Base::Scratch, Scope { is_guess: true, ..Scope::default() })
        });
        let triggers = self.take_triggers(&mut scope, line);
        let mut steps = Vec::new();
        for instruction in triggers.iter().chain(&section.instructions) {
            match self.instruction(instruction, index, &mut scope) {
                Ok(actions) => steps.extend(actions.into_iter().map(|action| Step {
                    line: instruction.line,
                    text: instruction.shown.clone(),
                    action,
                })),
                // The base image may set a variable that mends it.
                Err(_)
                    if scope.is_guess && instruction.has_variables && !self.budget.is_spent() => {}
                Err(why) => {
                    self.found.refusal.get_or_insert(Error::at(instruction.line, why));
                }
            }
        }
        let stage = self.found.stages.len();
        let text = section.from.shown.clone();
        self.found.stages.push(Stage { name: section.name.clone(), line, text, base, steps });
        self.found.scopes.push(scope);
        self.planned.insert(index, stage);
        stage
    }

    fn base(&mut self, index: usize) -> Checked<(Base, Scope)> {
        let section = &self.document.sections[index];
        let expander = self.globals.expander(self.document.escape, self.budget);
        let name = expander.word(&section.image)?;
        let platform = copy::flag("platform", &section.from.flags, expander)?;
        if let Some(earlier) = self.section_named(&name, index) {
            let stage = self.stage(earlier);
            let inherited = &self.found.scopes[stage];
            self.budget.spend(inherited.size())?;
            return Ok((Base::Stage(stage), Scope { has_own_cmd: false, ..inherited.clone() }));
        }
        if name == "scratch" {
            return Ok((Base::Scratch, Scope::of_image(Config::default())));
        }
        if let Some(platform) = platform {
            check_platform(&platform, &self.options.architecture)?;
        }
        let image = self.image(&name, &section.image)?;
        let config = self.bases.get(&image);
        let mut scope = Scope::of_image(config.cloned().unwrap_or_default());
        scope.is_guess = config.is_none();
        Ok((Base::Image(image), scope))
    }

    /// Notes that the build needs the image `name`, which is the value of `written`.
    fn image(&mut self, name: &str, written: &str) -> Checked<ImageName> {
        let is_incomplete = name.ends_with([':', '/', '@']) || name.contains(":-");
        match name.parse::<ImageName>() {
            Ok(image) if !is_incomplete => {
                self.found.images.insert(image.clone());
                Ok(image)
            }
            _ if name == written => {
                Err(format!("{} is not an image's name; write it like `debian:13`", quoted(name)))
            }
            _ => Err(format!(
                "{} expands to {}, which is not an image's name; give each variable a default in \
                 an ARG before the first FROM, or a value in `[build] args`",
                quoted(written),
                quoted(name)
            )),
        }
    }

    /// Takes the `ONBUILD` instructions of a base, which run first and are not passed on.
    fn take_triggers(&mut self, scope: &mut Scope, line: u32) -> Vec<Instruction> {
        let mut triggers = Vec::new();
        for text in std::mem::take(&mut scope.config.on_build) {
            match Instruction::parse_trigger(&text, line) {
                Ok(trigger) => triggers.push(trigger),
                Err(error) => {
                    self.found.refusal.get_or_insert(error);
                }
            }
        }
        triggers
    }

    /// Applies an instruction of the section `index` to `scope`, and returns what it does to files.
    fn instruction(
        &mut self,
        instruction: &Instruction,
        index: usize,
        scope: &mut Scope,
    ) -> Checked<Vec<Action>> {
        self.budget.spend(instruction.size)?;
        let flags = &instruction.flags;
        let expander = scope.expander(self.document.escape, self.budget);
        let actions = match &instruction.kind {
            Kind::From { .. } => Vec::new(),
            Kind::Arg(args) => {
                self.declare(args, scope)?;
                Vec::new()
            }
            Kind::Set(setting) => {
                settings::apply(setting, flags, scope, self.document.escape, self.budget)?;
                Vec::new()
            }
            Kind::Workdir(word) => {
                let path = scope.absolute(&copy::path(word, expander)?);
                scope.config.workdir.clone_from(&path);
                let user = scope.config.user.clone();
                if path == "/" { Vec::new() } else { vec![Action::Workdir(Workdir { path, user })] }
            }
            Kind::Copy(transfer) => {
                let from = match flags.value("from")? {
                    Some(written) => self.source(&expander.word(written)?, written, index)?,
                    None => Source::Context,
                };
                vec![copy::plan_copy(transfer, flags, from, scope, expander)?]
            }
            Kind::Add(transfer) => copy::plan_add(transfer, flags, scope, expander)?,
            Kind::Run(command, heredocs) => {
                vec![self.run(instruction, command, heredocs, index, scope)?]
            }
        };
        self.count(&actions)?;
        Ok(actions)
    }

    fn count(&mut self, actions: &[Action]) -> Checked<()> {
        for action in actions {
            self.budget.spend(action.fingerprint().len())?;
            self.steps += 1;
            if self.steps > STEPS_MAX {
                return Err(format!("the build has more than {STEPS_MAX} steps; combine some"));
            }
        }
        Ok(())
    }

    fn run(
        &mut self,
        instruction: &Instruction,
        command: &Command,
        heredocs: &[Heredoc],
        index: usize,
        scope: &Scope,
    ) -> Checked<Action> {
        let expander = scope.expander(self.document.escape, self.budget);
        let mut mounts = Vec::new();
        for mut options in MountOptions::of_flags(&instruction.flags, expander)? {
            let from = options.take_from();
            let from = from.map(|name| self.source(&name, &name, index)).transpose()?;
            match options.plan(from, scope)? {
                Some(mount) => mounts.push(mount),
                None => self.warn(instruction.line, "the command runs without an SSH agent"),
            }
        }
        let mut run = run::plan_run(command, heredocs, &instruction.flags, scope)?;
        run.mounts = mounts;
        for (name, value) in &self.options.args {
            if is_proxy_arg(name) && !run.env.contains_key(name) {
                run.proxy_env.insert(name.clone(), value.clone());
            }
        }
        Ok(Action::Run(run))
    }

    fn warn(&mut self, line: u32, message: &str) {
        let warning = Error::at(line, message).to_string();
        if self.found.warnings.last() != Some(&warning) {
            self.found.warnings.push(warning);
        }
    }

    /// Resolves a `from` in the section `index`: a stage's name or number, or else an image.
    fn source(&mut self, name: &str, written: &str, index: usize) -> Checked<Source> {
        let section = name.parse().ok().or_else(|| self.section_named(name, index));
        let is_later = self.section_named(name, self.document.sections.len()).is_some();
        match section {
            Some(earlier) if earlier < index => Ok(Source::Stage(self.stage(earlier))),
            None if !is_later && name == "scratch" => Ok(Source::Scratch),
            None if !is_later => self.image(name, written).map(Source::Image),
            _ => Err(format!(
                "the stage {} does not come before this one; move it up, or name another",
                quoted(name)
            )),
        }
    }
}

/// Refuses a platform such as `linux/arm64` that a runner of the architecture `own` cannot run.
fn check_platform(platform: &str, own: &str) -> Checked<()> {
    let platform = platform.to_ascii_lowercase();
    let mut parts = platform.split('/').peekable();
    parts.next_if_eq(&"linux");
    let wanted = parts.next().map_or(own, architecture);
    if wanted == own || own.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the runner is `linux/{own}` and cannot emulate {}; remove `--platform`, or build on a \
         runner of that platform",
        quoted(&platform)
    ))
}

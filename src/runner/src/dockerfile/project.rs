//! Reads a project's Dockerfile and its context, finds the base images, and plans the build.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read as _},
    path::Path,
};

use super::{
    sources::SourceTree,
    work::{CORRECT_IT, Limits, failed, in_line},
};
use crate::run::{Run, Stop, lost};
use swell_artifacts::image::{FileTree, Node, NodeKind, config_of};
use swell_dockerfile::{
    Base, Config, Dockerfile, Ignore, Options, Plan, TEXT_BYTES_MAX, ignore_file_names,
};
use swell_pipeline_file::{ImageBuild, MAIN_IMAGE, PipelineFile};
use swell_records::build::Phase;
use swell_values::image::{ImageName, Layer, architecture};

/// All that the steps need from the checkout and from the cluster.
pub(super) struct Project {
    /// The name of the image that it gives.
    pub name: String,
    /// The Dockerfile's path in the repository.
    pub path: String,
    pub plan: Plan,
    pub context: SourceTree,
    pub images: BTreeMap<ImageName, Vec<Layer>>,
}

impl Run {
    pub(super) async fn plan_project(
        &mut self,
        file: &PipelineFile,
        (name, settings): (&str, ImageBuild),
        limits: &Limits,
    ) -> Result<Project, Stop> {
        let product = name.to_owned();
        let path = settings.dockerfile.clone();
        let correct = |key: &str| match name {
            MAIN_IMAGE => format!("correct [build].{key}"),
            _ => format!("correct `build.{key}` of {name}"),
        };
        let committed_at_s = self.record.checkout.as_ref().map_or(0, |it| it.committed_at_s);
        let options = Options {
            target: settings.target.clone(),
            args: self.expand_args(settings.args.clone())?,
            variables: self.build_variables(committed_at_s),
            architecture: architecture(std::env::consts::ARCH).to_owned(),
        };
        let dockerfile = path.clone();
        let has_history = file.build.history;
        let pipeline_file = self.job.file.clone();
        let workspace = self.folder.workspace();
        let read = self.work_on_files(limits, move |_| {
            let checkout = FileTree::open(&workspace)?;
            Ok((
                read_text(&checkout, &dockerfile)?,
                open_context(
                    &checkout,
                    &dockerfile,
                    &settings.context,
                    has_history,
                    &pipeline_file,
                )?,
            ))
        });

        let (text, context) = read.await?;
        let text = text.ok_or_else(|| {
            failed(format!("the commit has no file {path}"), &correct("dockerfile"))
        })?;
        let context = context.ok_or_else(|| {
            failed("the build's context is no directory of the commit", &correct("context"))
        })?;
        let mistake = |error: swell_dockerfile::Error| {
            in_line(failed(error.message, CORRECT_IT), &path, error.line)
        };
        let dockerfile = self.run_blocking(move || Dockerfile::parse(&text)).await?;
        let dockerfile = dockerfile.map_err(mistake)?;

        // An ONBUILD instruction of a base may name further images. After a restart, the attempt
        // keeps the images that it had.
        let mut configs = BTreeMap::new();
        let mut images = BTreeMap::new();
        let mut incomplete = BTreeSet::new();
        let mut is_first_round = true;
        loop {
            let mut names = dockerfile.base_images(&options, &configs).map_err(mistake)?;
            names.retain(|name| !configs.contains_key(name));
            if names.is_empty() && !is_first_round {
                break;
            }
            is_first_round = false;

            let is_new = |name: &&ImageName| self.base_image(name).is_none();
            let new: Vec<ImageName> = names.iter().filter(is_new).cloned().collect();
            for (name, image) in self.resolve_images(file, &new).await? {
                self.line(Phase::Build, &format!("image {name} is {}", image.digest))?;
                self.use_base_image(name.as_str(), &image)?;
            }
            for name in names {
                let image = self.base_image(&name).ok_or_else(|| lost("an image is missing"))?;
                images.insert(name.clone(), image.layers.clone());
                let Some(config) = config_of(image) else {
                    incomplete.insert(name.clone());
                    configs.insert(name, Config::default());
                    continue;
                };
                configs.insert(name, Config::of_oci(&config).map_err(mistake)?);
            }
        }

        let plan = self.run_blocking(move || dockerfile.plan(&options, &configs)).await?;
        let plan = plan.map_err(mistake)?;
        check_bases(&plan, &incomplete, &path)?;
        for warning in &plan.warnings {
            self.line(Phase::Build, &format!("warning: {warning}"))?;
        }
        Ok(Project { name: product, path, plan, context, images })
    }
}

/// Refuses a stage that builds on one of the `incomplete` images, whose entry point and other
/// settings are unknown. Their files can still be copied.
fn check_bases(plan: &Plan, incomplete: &BTreeSet<ImageName>, path: &str) -> Result<(), Stop> {
    for stage in &plan.stages {
        if let Base::Image(name) = &stage.base
            && incomplete.contains(name)
        {
            let reason =
                format!("version 0.1.0 imported `{name}` without the settings that FROM inherits");
            let hint = format!(
                "import the image again, with `swell image import FILE --name {name}` or \
                 `swell image pull {name}`"
            );
            return Err(in_line(failed(reason, &hint), path, stage.line));
        }
    }
    Ok(())
}

/// The directory `context`, without what the ignore file of `dockerfile` lists.
fn open_context(
    checkout: &FileTree,
    dockerfile: &str,
    context: &str,
    has_history: bool,
    pipeline_file: &str,
) -> io::Result<Option<SourceTree>> {
    let directory = checkout.resolve(Path::new(context))?;
    if !checkout.node(&directory)?.is_some_and(|node| node.is_directory()) {
        return Ok(None);
    }

    let mut ignore = Ignore::default();
    for name in ignore_file_names(dockerfile, context) {
        if let Some(text) = read_text(checkout, &name)? {
            let parsed = Ignore::parse(&text);
            ignore = parsed.map_err(|error| io::Error::other(format!("{name}: {error}")))?;
            break;
        }
    }
    let tree = checkout.subtree(&directory)?;
    if has_history {
        return Ok(Some(SourceTree::context(tree, ignore)));
    }
    // Git's files differ from one checkout to the next, so no two images would be equal. And a web
    // server would offer the pipeline file among those of the site.
    let withheld = Path::new(pipeline_file).strip_prefix(&directory).ok().map(Path::to_owned);
    Ok(Some(SourceTree::context(tree, ignore.without_git()).withhold(withheld)))
}

/// Reads the regular file at `path`, or one byte more than a Dockerfile may have.
pub(super) fn read_text(tree: &FileTree, path: &str) -> io::Result<Option<String>> {
    let node = tree.node(&tree.resolve(Path::new(path))?)?;
    let Some(Node { kind: NodeKind::File(file), .. }) = node else { return Ok(None) };
    let mut bytes = Vec::new();
    file.open()?.take(TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

//! Finds a step in the cache, or runs it.
//!
//! A step's key covers the layers below it, its expanded instruction, and the files that it reads.
//! The files of another stage are hashed only if that stage's layers are new to the step, so a
//! cached stage is neither fetched nor unpacked.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    Build,
    copy::Target,
    export::write_layer,
    sources::{PartHasher, Picked, SourceTree, digest_of},
    work::Limits,
};
use crate::{
    folder::{make_dir, now, remove_dir},
    phase_outcome::TAR_OWNER_HINT,
    run::{Run, Stop},
};
use swell_artifacts::image::{FileTree, NO_TIME, Node, NodeKind};
use swell_dockerfile::{Action, Copy as CopyAction, Mount, Run as Command, Source, Step};
use swell_records::build::{AttemptEnd, Phase};
use swell_sandbox::layer_root::read_layers;
use swell_values::{digest::Digest, image::Layer};

/// Part of every key. Change it when the same step begins to give other files.
const KEY_VERSION: &[u8] = b"3";

/// Files that a step reads.
struct Input {
    source: Source,
    reading: Reading,
    /// The files and their digest, once they have been hashed.
    hashed: Option<(Vec<Picked>, Digest)>,
}

/// Which files of a source are read.
#[derive(Clone)]
enum Reading {
    Copy(CopyAction),
    /// The source of a bind mount.
    Path(PathBuf),
}

/// The unpacked layers of a stage or an image.
pub(super) struct Unpacked {
    /// Their directories, from the top down.
    pub directories: Vec<PathBuf>,
    pub tree: FileTree,
}

impl Run {
    /// Runs `step` on the layers `below`, unless its result is cached. Returns its layer, if it
    /// changed a file. `is_before_command` says whether a later RUN may see its files.
    pub(super) async fn run_step(
        &mut self,
        build: &Build<'_>,
        below: &[Layer],
        step: &Step,
        is_before_command: bool,
    ) -> Result<Option<Layer>, Stop> {
        self.clear_scratch().await?;
        let mut inputs = inputs_of(&step.action);
        let mut hasher = PartHasher::default();
        hasher.add(KEY_VERSION);
        hasher.add(&digest_of_layers(below).0);
        hasher.add(&step.action.fingerprint());

        let mut downloaded = None;
        match &step.action {
            Action::Run(command) => {
                hasher.add(self.given_secrets(build, command)?.join("\0").as_bytes())
            }
            Action::Download(download) if download.checksum.is_none() => {
                let (file, digest) = self.download(build, download).await?;
                hasher.add(&digest.0);
                hasher.add(&[u8::from(is_before_command)]);
                downloaded = Some(file);
            }
            _ => hasher.add(&[u8::from(is_before_command)]),
        }

        let start = hasher.finish();
        let quick_key = self.key_of(build, start, &mut inputs, false).await?;
        if let Some(cached) = self.cached_step(quick_key) {
            self.end_step(true)?;
            return Ok(cached.layer);
        }

        let key = self.key_of(build, start, &mut inputs, true).await?;
        let cached = self.cached_step(key);
        let layer = match cached {
            Some(cached) => cached.layer,
            None => {
                // Tools such as make and cargo must see that a copied file is newer than what they
                // have cached. Where none can follow, the layer is reproducible instead.
                let time = if is_before_command { whole_seconds_now() } else { NO_TIME };
                let made = self.make_layer(build, below, step, time, inputs, downloaded);
                let layer = Box::pin(made).await?;
                swell_system::crash::point("attempt::layer_written");
                // Files that are removed first need not be written to the disk at all.
                self.clear_scratch().await?;
                self.record_step(key, layer).await?;
                layer
            }
        };
        if quick_key != key {
            self.alias_step(quick_key, key).await?;
        }
        self.end_step(cached.is_some())?;
        Ok(layer)
    }

    /// Adds `inputs` to the key `start`. A stage counts with its files if `reads_stages`, and
    /// otherwise with its layers.
    async fn key_of(
        &mut self,
        build: &Build<'_>,
        start: Digest,
        inputs: &mut [Input],
        reads_stages: bool,
    ) -> Result<Digest, Stop> {
        let mut hasher = PartHasher::default();
        hasher.add(&start.0);
        for input in inputs {
            let is_read = match input.source {
                Source::Context => true,
                Source::Stage(_) => reads_stages,
                Source::Scratch | Source::Image(_) => false,
            };
            if is_read && input.hashed.is_none() {
                let picked = self.pick(build, input).await?;
                let hashed = self.work_on_files(&build.limits, move |bounds| {
                    digest_of(&picked, bounds).map(|digest| (picked, digest))
                });
                input.hashed = Some(hashed.await?);
            }

            let layers = digest_of_layers(&build.layers_of(&input.source));
            hasher.add(&[u8::from(is_read)]);
            hasher.add(&input.hashed.as_ref().map_or(layers, |(_, digest)| *digest).0);
        }
        Ok(hasher.finish())
    }

    async fn pick(&mut self, build: &Build<'_>, input: &Input) -> Result<Vec<Picked>, Stop> {
        let tree = match &input.source {
            Source::Context => build.context.clone(),
            source => SourceTree::image(
                self.open_layers(&build.limits, &build.layers_of(source)).await?.tree,
            ),
        };
        let reading = input.reading.clone();
        let picked = self.work_on_files(&build.limits, move |bounds| match &reading {
            Reading::Copy(copy) => tree.pick_sources(copy, bounds),
            Reading::Path(path) => Ok(vec![tree.pick(path, bounds)?]),
        });
        picked.await
    }

    /// Does the work of a step. New files get `time`.
    async fn make_layer(
        &mut self,
        build: &Build<'_>,
        below: &[Layer],
        step: &Step,
        time: Duration,
        mut inputs: Vec<Input>,
        downloaded: Option<Picked>,
    ) -> Result<Option<Layer>, Stop> {
        let image = self.open_layers(&build.limits, below).await?;
        let (copy, mut sources) = match &step.action {
            Action::Run(command) => {
                let result = Box::pin(self.run_command(build, image, command)).await;
                if result.as_ref().is_err_and(is_for_owners_in_archive) {
                    return Box::pin(self.repeat_without_owners(build, below, command)).await;
                }
                return result;
            }
            Action::Workdir(workdir) => {
                let workdir = workdir.clone();
                let out = self.layer_writer()?;
                let written = self.work_on_files(&build.limits, move |bounds| {
                    let mut target = Target::new(image.tree, time, bounds);
                    target.add_workdir(&workdir.path, &workdir.user)?;
                    write_layer(&target.into_changes(), out, None, bounds)
                });
                return written.await;
            }
            Action::Download(download) => {
                let file = match downloaded {
                    Some(file) => file,
                    None => self.download(build, download).await?.0,
                };
                (super::add::copy_of(download), vec![file])
            }
            Action::Copy(copy) => match inputs.pop() {
                Some(Input { hashed: Some((picked, _)), .. }) => (copy.clone(), picked),
                Some(input) => (copy.clone(), self.pick(build, &input).await?),
                None => (copy.clone(), Vec::new()),
            },
        };

        if copy.extract {
            sources = self.unpack_archives(build, sources).await?;
        }
        for file in &copy.files {
            let content = NodeKind::Bytes(file.content.clone().into_bytes());
            sources.push(Picked::file(&file.name, Node::new(content, 0o644, NO_TIME)));
        }
        let out = self.layer_writer()?;
        let written = self.work_on_files(&build.limits, move |bounds| {
            let mut target = Target::new(image.tree, time, bounds);
            target.copy(&copy, sources)?;
            write_layer(&target.into_changes(), out, None, bounds)
        });
        written.await
    }

    /// Runs `command` again, with a tar that leaves out the owners in its archives.
    ///
    /// Published archives often have the large ids of a company's directory, which mean nothing in
    /// the image. The option cannot be set for every step, because small ids often do.
    async fn repeat_without_owners(
        &mut self,
        build: &Build<'_>,
        below: &[Layer],
        command: &Command,
    ) -> Result<Option<Layer>, Stop> {
        let line = "warning: an archive has an owner above 65534, so the step runs again, and tar \
                    gives all that it unpacks to the step's user";
        self.line(Phase::Build, line)?;
        let mut command = command.clone();
        command.env.entry("TAR_OPTIONS".to_owned()).or_default().push_str(" --no-same-owner");

        self.clear_scratch().await?;
        let image = self.open_layers(&build.limits, below).await?;
        self.run_command(build, image, &command).await
    }

    /// Gets `layers` to this runner, and opens their files for reading.
    pub(super) async fn open_layers(
        &mut self,
        limits: &Limits,
        layers: &[Layer],
    ) -> Result<Unpacked, Stop> {
        let directories = self.unpack_layers(layers).await?;
        let empty = self.folder.empty();
        let opened = self.work_on_files(limits, move |_| {
            Ok(Unpacked { tree: open_tree(&directories, &empty)?, directories })
        });
        opened.await
    }

    /// Removes all that an earlier step left on the attempt's disk.
    async fn clear_scratch(&self) -> Result<(), Stop> {
        let folder = self.folder.clone();
        let cleared = self.run_blocking(move || {
            remove_dir(&folder.image_writes())?;
            remove_dir(&folder.step_scratch())?;
            make_dir(&folder.step_scratch())
        });
        Ok(cleared.await??)
    }
}

fn is_for_owners_in_archive(stop: &Stop) -> bool {
    matches!(stop, Stop::End(AttemptEnd::Failed(failure)) if failure.hint.ends_with(TAR_OWNER_HINT))
}

/// The files of unpacked layers, which are listed from the top down.
pub(super) fn open_tree(directories: &[PathBuf], empty: &Path) -> io::Result<FileTree> {
    std::fs::create_dir_all(empty)?;
    Ok(read_layers(directories, empty)?.into())
}

pub(super) fn whole_seconds_now() -> Duration {
    Duration::from_secs(now().0 / 1000)
}

fn inputs_of(action: &Action) -> Vec<Input> {
    let input = |source: &Source, reading| Input { source: source.clone(), reading, hashed: None };
    match action {
        Action::Copy(copy) => vec![input(&copy.from, Reading::Copy(copy.clone()))],
        Action::Run(command) => {
            let bound = command.mounts.iter().filter_map(|mount| match mount {
                Mount::Bind { from, source, .. } => Some(input(from, Reading::Path(source.into()))),
                _ => None,
            });
            bound.collect()
        }
        Action::Download(_) | Action::Workdir(_) => Vec::new(),
    }
}

fn digest_of_layers(layers: &[Layer]) -> Digest {
    let mut hasher = PartHasher::default();
    for layer in layers {
        hasher.add(&layer.diff_id.0);
    }
    hasher.finish()
}

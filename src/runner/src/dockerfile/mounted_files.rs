//! Turns the files that a service mounts into an image of one layer. The same files always give the
//! same layer, so an accessory has a pending change only if its own files have changed.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    copy::Target,
    export::write_layer,
    sources::{Picked, SourceTree, digest_of},
    work::{Bounds, Limits},
};
use crate::run::{Run, Stop, lost};
use swell_artifacts::image::{Changes, FileTree, NO_TIME, Node};
use swell_dockerfile::{Config, Ignore};
use swell_pipeline_file::{FILES_FOLDER, PipelineFile, Product};
use swell_records::build::{AttemptEnd, Phase};
use swell_values::image::architecture;

impl Run {
    /// Takes the mounted files of all services from the checkout, before any script can change it.
    pub(crate) async fn take_mounted_files(&mut self, file: &PipelineFile) -> Result<(), Stop> {
        for (name, product) in file.products() {
            if let Product::Files(paths) = product
                && !self.record.built.images.contains_key(&name)
            {
                let taken = self.take_files(file, &name, paths).await;
                taken.map_err(|stop| in_files_of(stop, &name))?;
            }
        }
        Ok(())
    }

    async fn take_files(
        &mut self,
        file: &PipelineFile,
        name: &str,
        paths: BTreeSet<String>,
    ) -> Result<(), Stop> {
        let limits = Limits::new(self.context.options.caps.grant(file), self.record.spent);
        let workspace = self.folder.workspace();
        let empty = self.folder.empty();
        let out = self.layer_writer()?;
        let written = self.work_on_files(&limits, move |bounds| {
            write_layer(&changes(&workspace, &empty, &paths, bounds)?, out, None, bounds)
        });

        let layer = written.await?.ok_or_else(|| lost("the mounted files gave no layer"))?;
        self.keep_layer(layer).await?;
        let machine = architecture(std::env::consts::ARCH);
        let config = Config::default().to_oci_json(machine, &[layer.diff_id]);
        self.finish_image(name, config, vec![layer], BTreeSet::new()).await
    }
}

/// The files at `paths` of the checkout, below [`FILES_FOLDER`]. A symbolic link in a path is
/// followed within the checkout. One below a directory stays a link.
fn changes(
    workspace: &Path,
    empty: &Path,
    paths: &BTreeSet<String>,
    bounds: &Bounds,
) -> io::Result<Changes> {
    let of_git = Ignore::parse("**/.git").map_err(|error| io::Error::other(error.message))?;
    let checkout = SourceTree::context(FileTree::open(workspace)?, of_git);
    std::fs::create_dir_all(empty)?;
    let mut target = Target::new(FileTree::open(empty)?, NO_TIME, bounds);

    for path in paths {
        if checkout.find(Path::new(path)).is_err() {
            return Err(io::Error::other(format!("the commit has no `{path}`")));
        }
        let picked = checkout.pick(Path::new(path), bounds)?;
        let modified = time_of(&picked, bounds)?;
        let top = Path::new(FILES_FOLDER.trim_start_matches('/')).join(path);
        let below = picked.below.into_iter().map(|(path, node)| (top.join(path), node));
        for (path, node) in [(PathBuf::from(&top), picked.top)].into_iter().chain(below) {
            target.put(&path, Node { modified, ..node })?;
        }
    }
    Ok(target.into_changes())
}

/// A time between 2001 and 2017 that follows from the content. Web servers make their `ETag` from a
/// file's time and size, so with one fixed time, browsers would miss a change that keeps the size.
fn time_of(picked: &Picked, bounds: &Bounds) -> io::Result<Duration> {
    let digest = digest_of(std::slice::from_ref(picked), bounds)?.0;
    let number = u32::from_le_bytes(std::array::from_fn(|byte| digest[byte]));
    Ok(Duration::from_secs(1_000_000_000 + u64::from(number % 500_000_000)))
}

/// Says that the failure is one of the key `files`, and not of a Dockerfile.
fn in_files_of(mut stop: Stop, product: &str) -> Stop {
    if let Stop::End(AttemptEnd::Failed(failure)) = &mut stop {
        let service = PipelineFile::service_of_files(product).unwrap_or(product);
        failure.phase = Phase::Checkout;
        failure.reason = format!("failed to take the files of {service}: {}", failure.reason);
        failure.hint = "commit the file, or correct `files` in swell.toml".to_owned();
    }
    stop
}

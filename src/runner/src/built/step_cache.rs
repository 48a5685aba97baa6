//! Looks up and records the results of steps. They travel as one build cache, so the servers apply
//! the rules of `[[cache]]` to them. The cache begins with its catalog.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    time::Duration,
};

use tokio::time::Instant;

use super::{StepOutput, mounts};
use crate::{
    cache::{layers::CacheLayers, remote::Remote},
    cache_steps::TRANSFER_WITHIN,
    folder::{Folder, FolderError, make_dir},
    run::{Run, Stop},
    step_catalog::{BuiltProgress, CachedStep, Catalog},
};
use swell_artifacts::{cache::objects::CacheIndex, image::LayerWriter};
use swell_pipeline_file::PipelineFile;
use swell_records::build::{
    Phase,
    cache::{CacheKey, CacheOutcome, CacheResult, Offer},
};
use swell_system::files::failed;
use swell_values::{
    digest::Digest,
    image::Layer,
    units::{ByteSize, Millis},
};

/// The name under which the log and the build's record show the cache.
const NAME: &str = "layers";

const CATALOG_BYTES_MAX: u64 = 16 << 20;
const OPEN_WITHIN: Duration = Duration::from_secs(60);

impl Run {
    /// Reads the catalog of the offered cache. Without one, every step runs.
    pub(crate) async fn open_step_cache(
        &mut self,
        offer: Offer,
        key: CacheKey,
    ) -> Result<(), Stop> {
        let began = Instant::now();
        self.record.built.save_as = offer.scope.is_some().then_some(key);
        self.record.built.catalog = Catalog::default();
        let mut outcome = CacheOutcome { path: NAME.to_owned(), ..CacheOutcome::default() };
        let mut said = "none".to_owned();

        if let Some(offered) = offer.caches.into_iter().flatten().next() {
            let read = move |remote: &Remote, _: &CacheLayers, _: &Folder| -> io::Result<Catalog> {
                let start = remote.download_start(offered.index)?.take(CATALOG_BYTES_MAX);
                rmp_serde::from_read(start).map_err(io::Error::other)
            };
            match self.transfer_cache(began + OPEN_WITHIN, read).await? {
                Ok(catalog) => {
                    self.record.built.catalog = catalog;
                    outcome.result = CacheResult::Hit;
                    outcome.restored_from = Some(offered.saved_by);
                    outcome.restore_time = Millis(began.elapsed().as_millis() as u64);
                    said = format!("from {}", offered.saved_by);
                }
                Err(error) => {
                    said = format!("failed to fetch those of {}: {error}", offered.saved_by)
                }
            }
        }

        self.record.facts.caches.push(outcome);
        self.line(Phase::Checkout, &format!("cached layers: {said}"))
    }

    /// The result of the step with this key, if an earlier build or this attempt has it.
    pub(crate) fn cached_step(&mut self, key: Digest) -> Option<StepOutput> {
        let built = &mut self.record.built;
        let own_key = built.catalog.aliases.get(&key).copied().unwrap_or(key);
        let layer = built.catalog.steps.get(&own_key)?.layer;
        built.used.extend([key, own_key]);
        Some(StepOutput { layer })
    }

    /// Lets `alias` find the result of the step `key` too.
    pub(crate) async fn alias_step(&mut self, alias: Digest, key: Digest) -> Result<(), Stop> {
        let built = &mut self.record.built;
        built.is_changed |= built.catalog.aliases.insert(alias, key) != Some(key);
        built.used.insert(alias);
        self.keep_record().await
    }

    /// Starts the layer of the running step, and discards an earlier unfinished one.
    pub(crate) fn layer_writer(&self) -> Result<LayerWriter, Stop> {
        make_dir(&self.folder.layers())?;
        let path = self.folder.unfinished_layer();
        Ok(LayerWriter::create(&path)
            .map_err(failed("create", &path))
            .map_err(FolderError::from)?)
    }

    /// Keeps the file of `layer`, which comes from the last [`Self::layer_writer`].
    pub(crate) async fn keep_layer(&self, layer: Layer) -> Result<(), Stop> {
        let from = self.folder.unfinished_layer();
        let to = self.folder.layer(layer.digest);
        let keep = move || fs::rename(&from, &to).map_err(failed("keep", &from));
        Ok(self.run_blocking(keep).await?.map_err(FolderError::from)?)
    }

    /// Records the result of a step that ran. `layer` comes from the last [`Self::layer_writer`].
    pub(crate) async fn record_step(
        &mut self,
        key: Digest,
        layer: Option<Layer>,
    ) -> Result<(), Stop> {
        if let Some(layer) = layer {
            self.keep_layer(layer).await?;
        }

        let built = &mut self.record.built;
        let mounts = std::mem::take(&mut built.step_mounts);
        built.catalog.steps.insert(key, CachedStep { layer, chunks: Vec::new(), mounts });
        built.catalog.aliases.remove(&key);
        built.used.insert(key);
        built.is_changed = true;
        self.keep_record().await
    }

    /// Saves the cache if a step ran. A failure to save it does not fail the build.
    pub(super) async fn save_step_cache(
        &mut self,
        file: &PipelineFile,
        is_complete: bool,
    ) -> Result<(), Stop> {
        let Some(key) = self.record.built.save_as else { return Ok(()) };
        if !self.record.built.is_changed {
            return Ok(());
        }
        // A layer of files whose writes were lost must not reach later builds.
        self.check_disk().await?;

        let owner = self.record.caches.owner;
        let disk = self.context.options.caps.grant(file).disk.0;
        let secrets = self.secrets.clone();
        let BuiltProgress { mut catalog, used, mut open_mounts, .. } = self.record.built.clone();
        catalog.prune(&used, is_complete);
        // A step that failed or was killed may have left its mounts half written.
        if !is_complete {
            open_mounts.clear();
        }

        let save = move |remote: &Remote, _: &CacheLayers, folder: &Folder| -> io::Result<Saver> {
            let mut saver = Saver { owner, key, catalog, sent: 0, remarks: Vec::new() };
            saver.upload_layers(remote, folder)?;
            for id in open_mounts {
                let place = folder.cache_mount(id);
                match mounts::upload(remote, owner, &place, disk, &secrets, &mut saver.sent) {
                    Ok(mount) => drop(saver.catalog.mounts.insert(id, mount)),
                    Err(error) => {
                        saver.remarks.push(format!("a cache mount was not saved: {error}"))
                    }
                }
            }
            saver.save_what_fits(remote)?;
            Ok(saver)
        };

        let said = match self.transfer_cache(Instant::now() + TRANSFER_WITHIN, save).await? {
            Ok(saver) => {
                for remark in &saver.remarks {
                    self.line(Phase::Build, remark)?;
                }
                for outcome in &mut self.record.facts.caches {
                    outcome.uploaded_bytes = Some(saver.sent);
                }
                format!("saved, with {} of new chunks", ByteSize(saver.sent))
            }
            Err(error) => format!("not saved: {error}"),
        };
        self.record.built.save_as = None;
        self.keep_record().await?;
        self.line(Phase::Build, &format!("cached layers: {said}"))
    }
}

/// A cache on its way to the servers. Blocking.
struct Saver {
    owner: Digest,
    key: CacheKey,
    catalog: Catalog,
    /// Bytes that the servers did not have yet.
    sent: u64,
    /// Lines for the log.
    remarks: Vec<String>,
}

impl Saver {
    fn upload_layers(&mut self, remote: &Remote, folder: &Folder) -> io::Result<()> {
        for step in self.catalog.steps.values_mut().filter(|step| step.chunks.is_empty()) {
            if let Some(layer) = step.layer {
                let file = File::open(folder.layer(layer.digest))?;
                step.chunks = remote.upload_stream(self.owner, file, &mut self.sent)?;
            }
        }
        Ok(())
    }

    /// Saves the catalog. If the servers refuse it, they may have lost chunks that it inherited, or
    /// it may be too large with its mounts.
    fn save_what_fits(&mut self, remote: &Remote) -> io::Result<()> {
        if self.save(remote).is_ok() {
            return Ok(());
        }
        let lost = remote.missing(self.catalog.chunks())?;
        self.catalog.drop_incomplete(&lost);

        match self.save(remote) {
            Err(error) if !self.catalog.mounts.is_empty() => {
                self.remarks.push(format!("the cache mounts were not saved: {error}"));
                self.catalog.mounts.clear();
                self.save(remote)
            }
            saved => saved,
        }
    }

    fn save(&mut self, remote: &Remote) -> io::Result<()> {
        let encoded = rmp_serde::to_vec_named(&self.catalog).map_err(io::Error::other)?;
        let mut chunks = remote.upload_stream(self.owner, &encoded[..], &mut self.sent)?;
        chunks.extend(self.catalog.chunks());
        let index = CacheIndex { disk_bytes: 0, chunks };
        remote.save(self.owner, self.key, &index, &mut self.sent).map(drop)
    }
}

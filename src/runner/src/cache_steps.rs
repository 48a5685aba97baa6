//! The cache steps of an attempt. It asks the servers what it may reuse from earlier builds, mounts
//! its caches as layers under the checkout, and saves the caches whose key is new. A cache that
//! cannot be fetched or saved does not fail the build, and the log gives the reason.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
    time::Duration,
};

use aho_corasick::AhoCorasick;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    cache::{layers::CacheLayers, remote::Remote},
    folder::{CacheProgress, Folder, FolderError},
    host,
    run::{Run, Stop},
    sources::stop_for,
};
use swell_artifacts::cache::snapshot::{Snapshot, extract};
use swell_git::Mirror;
use swell_pipeline_file::PipelineFile;
use swell_records::build::{
    AttemptEnd, Phase,
    cache::{CacheCall, CacheOutcome, CacheResult, Lookup, Offer, OfferedCache},
};
use swell_sandbox::overlay::Overlay;
use swell_system::files::{FileError, failed};
use swell_values::{
    secret::AttemptSecrets,
    units::{ByteSize, Millis},
};
use swell_wire::build::cache::keys;

const LOOK_UP_WITHIN: Duration = Duration::from_secs(40);

/// Timeout for fetching all caches of an attempt, and for saving them. It is well below the hour
/// for which servers keep unreferenced chunks.
pub(crate) const TRANSFER_WITHIN: Duration = Duration::from_secs(15 * 60);

/// Minimum length of a secret that caches are searched for. A shorter one would appear by chance in
/// gigabytes of data.
pub(crate) const SECRET_BYTES_MIN: usize = 8;

impl Run {
    /// Asks what the build may reuse from earlier builds, and fetches its caches to this runner.
    /// Ends the attempt if its inputs are unchanged.
    ///
    /// This runs before the checkout, so that the sources are newer than all files in a cache.
    pub(crate) async fn find_earlier_work(
        &mut self,
        mirror: &Mirror,
        file: &PipelineFile,
        text: &str,
    ) -> Result<(), Stop> {
        let lookup = self.lookup(mirror, file, text).await?;
        self.acknowledged().await?;
        let remote = self.remote(Instant::now() + LOOK_UP_WITHIN);
        let offer = self
            .unless_stopped(remote.ask::<Offer>(CacheCall::Lookup, &lookup))
            .await?
            .or_else(|error| {
                self.line(
                    Phase::Checkout,
                    &format!("building without caches, because the cache lookup failed: {error}"),
                )?;
                Ok::<_, Stop>(Offer::default())
            })?;

        self.record.caches = CacheProgress { owner: offer.owner, ..Default::default() };
        self.record.facts.caches = Vec::new();
        if let Some(earlier) = offer.unchanged_since {
            let line = format!(
                "tree and image are those of {earlier}: taking its artifact; `swell build --again` builds anyway"
            );
            self.line(Phase::Checkout, &line)?;
            return Err(Stop::End(AttemptEnd::Succeeded));
        }

        if file.builds_images() {
            return self.open_step_cache(offer, lookup.caches[0]).await;
        }

        let deadline = Instant::now() + TRANSFER_WITHIN;
        for (place, (offered, key)) in offer.caches.into_iter().zip(lookup.caches).enumerate() {
            let mut outcome =
                CacheOutcome { path: name_of(file, place), ..CacheOutcome::default() };
            let remark = match offered {
                Some(offered) => self.fetch_cache(offered, deadline, &mut outcome).await?,
                None => String::new(),
            };
            self.line(
                Phase::Checkout,
                &format!("cache {}: {}{remark}", outcome.path, outcome.result.name()),
            )?;
            if outcome.result != CacheResult::Hit && offer.scope.is_some() {
                self.record.caches.unsaved.push((place, key));
            }
            self.record.facts.caches.push(outcome);
        }
        Ok(())
    }

    async fn lookup(
        &mut self,
        mirror: &Mirror,
        file: &PipelineFile,
        text: &str,
    ) -> Result<Lookup, Stop> {
        let commit = self.job.build.commit.clone();
        let files = mirror.commit_files();
        let image = match self.record.facts.image {
            Some(digest) => digest.to_string(),
            // The servers compare the base images of a Dockerfile themselves.
            None if file.builds_images() => std::env::consts::ARCH.to_owned(),
            None => self.run_blocking(host::fingerprint).await?,
        };

        // Isolation is part of the key, because unisolated builds see different paths and the whole
        // machine.
        let system = format!("{image} {}", self.context.unisolated.is_none());
        // A build that uses git history never matches an earlier one, because tags can change
        // without a commit.
        let sources = if file.build.history {
            self.job.build.id.to_string()
        } else {
            files.tree_id(&commit).await.map_err(stop_for)?
        };
        let sources = sources + &self.accessory_digests();
        let naming = text.to_owned() + &self.variables_in_images(mirror, file).await?;
        let inputs = keys::inputs(&self.job.build, &sources, &system, &naming);
        let environments = file.deploy.keys().cloned().collect();
        let mut lookup = Lookup { inputs, caches: Vec::new(), environments };
        if file.builds_images() {
            lookup.caches.push(keys::layers_key(file, &system));
        }
        if file.cache.is_empty() {
            return Ok(lookup);
        }

        let ids = self.unless_stopped(files.content_ids(&commit)).await?.map_err(stop_for)?;
        let own = file.clone();
        let found = move || {
            own.cache
                .iter()
                .map(|cache| keys::cache_key(&own, cache, &system, &ids))
                .collect::<Vec<_>>()
        };

        let found = self.unless_stopped(self.run_blocking(found)).await??;
        for (place, (key, count)) in found.into_iter().enumerate() {
            if count == 0 {
                let line = format!(
                    "cache {}: no file of the commit matches `key`, so it is never renewed",
                    name_of(file, place)
                );
                self.line(Phase::Checkout, &line)?;
            }
            lookup.caches.push(key);
        }
        Ok(lookup)
    }

    /// Takes the layer of a cache, and downloads it first if this runner lacks it. Returns the
    /// suffix for the cache's log line.
    async fn fetch_cache(
        &mut self,
        offered: OfferedCache,
        deadline: Instant,
        outcome: &mut CacheOutcome,
    ) -> Result<String, Stop> {
        let began = Instant::now();
        let disk = self.context.options.caps.each.disk.0;
        let fetch =
            move |remote: &Remote, layers: &CacheLayers, folder: &Folder| -> io::Result<PathBuf> {
                if let Some(layer) = layers.take(offered.index, folder.path())? {
                    return Ok(layer);
                }
                let (bytes, stream) = remote.download(offered.index)?;
                if bytes > disk {
                    return Err(io::Error::other(
                        "the cache is larger than this runner's `build_disk_max`",
                    ));
                }
                layers.add(offered.index, bytes, folder.path(), |tree| extract(stream, tree, bytes))
            };

        let layer = match self.transfer_cache(deadline, fetch).await? {
            Ok(layer) => layer,
            Err(error) => {
                return Ok(format!("; failed to fetch the cache of {}: {error}", offered.saved_by));
            }
        };
        if !self.record.caches.layers.contains(&layer) {
            self.record.caches.layers.push(layer);
        }

        outcome.result = if offered.is_exact { CacheResult::Hit } else { CacheResult::Fallback };
        outcome.restored_from = Some(offered.saved_by);
        outcome.restore_time = Millis(began.elapsed().as_millis() as u64);
        Ok(format!(", from {}", offered.saved_by))
    }

    /// Mounts the caches under the fresh checkout, or copies them into it if mounting is
    /// impossible.
    pub(crate) async fn restore_caches(&mut self, file: &PipelineFile) -> Result<(), Stop> {
        let began = Instant::now();
        if let Err(why) = self.mount_caches().await? {
            self.line(
                Phase::Checkout,
                &format!("copying the caches, which is slower than mounting them: {why}"),
            )?;

            let paths: Vec<_> = file.cache.iter().flat_map(|cache| cache.paths.clone()).collect();
            let trees = std::mem::take(&mut self.record.caches.layers);
            let granted = self.context.options.caps.grant(file);
            let copy = move |remote: &Remote, _: &CacheLayers, folder: &Folder| -> io::Result<()> {
                // Reset the workspace's owner, so that the first phase hands the copied files over
                // to the container too.
                chown(folder.workspace(), Some(fs::metadata(folder.path())?.uid()), None)?;
                trees.iter().try_for_each(|tree| {
                    extract(
                        remote.in_time(Snapshot::of(tree, &paths, u64::MAX)?),
                        &folder.workspace(),
                        u64::MAX,
                    )
                })
            };

            if let Err(error) = self.transfer_cache(began + TRANSFER_WITHIN, copy).await? {
                self.check_space(granted, error.to_string()).await?;
                return Err(FolderError::from(failed("copy caches to", &self.folder.workspace())(
                    error,
                ))
                .into());
            }
        }

        for outcome in
            self.record.facts.caches.iter_mut().filter(|outcome| outcome.restored_from.is_some())
        {
            outcome.restore_time.0 += began.elapsed().as_millis() as u64;
        }
        Ok(())
    }

    /// Mounts the workspace as an overlay of the caches, unless it already is one. A restarted
    /// runner must do this again, because it has lost its mounts. The inner error says why mounting
    /// is impossible.
    pub(crate) async fn mount_caches(&self) -> Result<Result<(), String>, Stop> {
        let lower = self.record.caches.layers.clone();
        let workspace = self.folder.workspace();
        if lower.is_empty() {
            return Ok(Ok(()));
        }
        if !self.context.has_volumes {
            return Ok(Err("builds have no volumes here".to_owned()));
        }
        let id_base = self.open_disk().await?;
        self.run_blocking(move || {
            mount(&lower, &workspace, id_base).map_err(|error| error.to_string())
        })
        .await
    }

    /// Saves the caches that had no exact match for their key, unless they are already saved. No
    /// process of the build may still be running.
    pub(crate) async fn save_caches(&mut self, file: &PipelineFile) -> Result<(), Stop> {
        let deadline = Instant::now() + TRANSFER_WITHIN;
        let disk = self.context.options.caps.grant(file).disk.0;
        while let Some((place, key)) = self.record.caches.unsaved.pop() {
            self.check_disk().await?;
            let owner = self.record.caches.owner;
            let paths = file.cache[place].paths.clone();
            let secrets = self.secrets.clone();
            let save = move |remote: &Remote,
                             layers: &CacheLayers,
                             folder: &Folder|
                  -> io::Result<(u64, u64)> {
                let read = || Snapshot::of(&folder.workspace(), &paths, disk);
                refuse_secrets(remote, &secrets, read)?;

                let snapshot = read()?;
                let bytes = snapshot.disk_bytes;
                if bytes == 0 {
                    return Err(io::Error::other("the build left no files in the cached paths"));
                }

                let (index, sent) = remote.upload(owner, key, snapshot)?;
                if let Err(error) = layers.add(index, bytes, folder.path(), |tree| {
                    extract(remote.in_time(read()?), tree, bytes)
                }) {
                    tracing::warn!(%error, "failed to keep a new cache on this runner");
                }
                Ok((bytes, sent))
            };

            let said = match self.transfer_cache(deadline, save).await? {
                Ok((bytes, sent)) => {
                    self.record.facts.caches[place].uploaded_bytes = Some(sent);
                    format!("saved {}, with {} of new chunks", ByteSize(bytes), ByteSize(sent))
                }
                Err(error) => format!("not saved: {error}"),
            };
            self.keep_record().await?;
            self.line(Phase::Package, &format!("cache {}: {said}", name_of(file, place)))?;
        }
        Ok(())
    }

    fn remote(&self, deadline: Instant) -> Remote {
        Remote {
            cluster: self.context.cluster.clone(),
            attempt: self.key(),
            deadline,
            stopped: CancellationToken::new(),
        }
    }

    /// Runs blocking work that is canceled when the attempt stops, or at `deadline`.
    pub(crate) async fn transfer_cache<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce(&Remote, &CacheLayers, &Folder) -> T + Send + 'static,
    ) -> Result<T, Stop> {
        let remote = self.remote(deadline);
        let context = self.context.clone();
        let folder = self.folder.clone();
        let _stop = remote.stopped.clone().drop_guard();
        self.unless_stopped(self.run_blocking(move || work(&remote, &context.caches, &folder)))
            .await?
    }
}

/// Fails if the snapshot that `read` makes holds the value of a secret. Blocking.
pub(crate) fn refuse_secrets(
    remote: &Remote,
    secrets: &AttemptSecrets,
    read: impl FnOnce() -> io::Result<Snapshot>,
) -> io::Result<()> {
    // Trim the values: a multi-line key ends in a line break, which `$(cat …)` drops.
    let trimmed = secrets.iter().map(|(name, value)| (name, value.0.trim_ascii()));
    let (names, values): (Vec<_>, Vec<_>) =
        trimmed.filter(|(_, value)| value.len() >= SECRET_BYTES_MIN).unzip();
    if values.is_empty() {
        return Ok(());
    }

    let search = AhoCorasick::new(values).map_err(io::Error::other)?;
    let found = search.stream_find_iter(remote.in_time(read()?)).next().transpose()?;
    match found.map(|found| names[found.pattern().as_usize()]) {
        Some(name) => Err(io::Error::other(format!(
            "the cache holds the secret `{name}`; keep secrets out of cached paths"
        ))),
        None => Ok(()),
    }
}

/// The display name of a cache, which is its first path.
fn name_of(file: &PipelineFile, place: usize) -> String {
    format!("{:.80}", file.cache[place].paths.first().map_or("", String::as_str))
}

/// Mounts the overlay with the checkout itself as the upper directory. No cache path is then a
/// mount point, which a build could neither remove nor rename.
fn mount(lower: &[PathBuf], workspace: &Path, id_base: u32) -> Result<(), FileError> {
    let disk = workspace.parent().unwrap_or(workspace);
    let device =
        |path: &Path| fs::metadata(path).map(|found| found.dev()).map_err(failed("read", path));
    if device(workspace)? != device(disk)? {
        return Ok(());
    }
    Overlay { lower, upper: workspace, scratch: disk, id_base }.mount(workspace)
}

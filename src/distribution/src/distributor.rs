//! The agent's interface to distribution. It decides which archives are kept, and must not depend
//! on how their pieces are fetched.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use super::{
    answers::Answers,
    archive::{Archive, blocking},
    cache::Cache,
    download,
    error::FetchError,
    port,
    state::{Download, Options, State},
};
use swell_artifacts::manifest::Manifest;
use swell_values::{digest::Digest, ids::PipelineName};
use swell_wire::distribution::{ArtifactRef, DistributionPlan, FetchReport};

/// Maximum interval between sweeps. Nothing announces that a release was removed, or that the disk
/// has filled up.
const SWEEP_EVERY: Duration = Duration::from_secs(30);

/// Fetches artifacts for one target, and serves them to others.
pub struct Distributor {
    state: Arc<State>,
    answers: Arc<Answers>,
}

/// A complete archive whose digest was just verified. Until this is dropped, the archive stays on
/// disk and early fetches are paused.
pub struct Obtained {
    pub manifest: Manifest,
    path: PathBuf,
    _need: Need,
}

impl Obtained {
    /// The file of the compressed archive.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Counts one pipeline as waiting for an artifact, until it is dropped.
struct Need {
    state: Arc<State>,
    digest: Digest,
}

impl Drop for Need {
    fn drop(&mut self) {
        self.state.needs.send_modify(|needs| {
            needs.entry(self.digest).and_modify(|count| *count -= 1);
            needs.retain(|_, count| *count > 0);
        });
        self.state.sweep_due.notify_one();
    }
}

impl Distributor {
    /// Creates the distributor without starting any task. In a regional cache, this reads the
    /// cache's store. Blocking.
    pub fn open(options: Options) -> Self {
        let state = Arc::new(State::new(options));
        let cache = state.options.cache.map(|capacity| Cache::open(Arc::clone(&state), capacity));
        Self { answers: Arc::new(Answers::new(Arc::clone(&state), cache)), state }
    }

    /// Serves the peer port, fetches early, and removes archives that are no longer wanted.
    /// Dropping the future ends all downloads.
    pub async fn run(&self) -> Infallible {
        let _stop = self.state.stop.clone().drop_guard();
        let serve = async {
            match self.state.options.listen {
                Some(address) => {
                    port::serve(address, &self.state.options, Arc::clone(&self.answers)).await
                }
                None => std::future::pending().await,
            }
        };

        let sweep = async {
            loop {
                tokio::time::timeout(SWEEP_EVERY, self.state.sweep_due.notified()).await.ok();
                let state = Arc::clone(&self.state);
                tokio::task::spawn_blocking(move || sweep(&state)).await.ok();
            }
        };
        tokio::select! { never = serve => never, never = sweep => never }
    }

    /// Applies `plan`. Machines that the plan does not list get no further pieces.
    pub fn set_plan(&self, plan: DistributionPlan) {
        self.state.plan.send_replace(Some(Arc::new(plan)));
        self.state.sweep_due.notify_one();
    }

    /// Sets the artifacts of the releases that should run. Their pieces are kept between attempts,
    /// until they are unpacked.
    pub fn set_desired(&self, desired: Vec<(PipelineName, Digest)>) {
        *self.state.desired.lock() = desired;
        self.state.sweep_due.notify_one();
    }

    /// Waits for reports that should be sent to the servers, and takes them. Cancel safe.
    pub async fn reports(&self) -> Vec<FetchReport> {
        self.state.news.take().await
    }

    /// Fetches the missing pieces of `artifact`, ahead of all early fetches, and checks that its
    /// contents fit on the disk.
    ///
    /// # Errors
    /// When no source delivers, the disk is too full, or the manifest is wrong.
    pub async fn obtain(&self, artifact: ArtifactRef) -> Result<Obtained, Arc<FetchError>> {
        let (download, mut failure, need) = {
            let mut downloads = self.state.downloads.lock();
            // The download may be for an outdated manifest, because the servers replace a manifest
            // that they have lost.
            if let Some(outdated) =
                downloads.get(&artifact.digest).filter(|known| known.artifact != artifact)
            {
                outdated.stop.cancel();
                downloads.remove(&artifact.digest);
            }
            let download = Arc::clone(
                downloads
                    .entry(artifact.digest)
                    .or_insert_with(|| download::start(&self.state, artifact)),
            );
            let failure = download.failure.subscribe();
            self.state.needs.send_modify(|needs| *needs.entry(artifact.digest).or_default() += 1);
            (download, failure, Need { state: Arc::clone(&self.state), digest: artifact.digest })
        };

        let manifest = loop {
            let archive = tokio::select! {
                Some(archive) = completed(&download) => archive,
                _ = failure.changed() => return Err(failure.borrow().clone().unwrap_or_else(|| FetchError::Stopping.into())),
                () = download.stop.cancelled() => return Err(FetchError::Stopping.into()),
            };
            if let Some(manifest) = archive.blocking(Archive::check_whole).await? {
                break manifest;
            }
        };

        let state = Arc::clone(&self.state);
        blocking(move || {
            state.with_space(true, |folder| folder.check_space(artifact.unpacked_size.0))
        })
        .await?;
        Ok(Obtained { manifest, path: self.state.folder.file_of(artifact.digest), _need: need })
    }
}

async fn completed(download: &Download) -> Option<Arc<Archive>> {
    let archive = download.archive.subscribe().wait_for(Option::is_some).await.ok()?.clone()?;
    archive.pieces.subscribe().wait_for(|pieces| pieces.is_complete()).await.ok()?;
    Some(archive)
}

/// Starts the early fetches of the plan, and removes the archives that neither the plan nor a
/// pipeline wants, and that are no bases of patches. Blocking.
fn sweep(state: &Arc<State>) {
    // A restarted agent keeps all its pieces until a server has sent a plan.
    let Some(plan) = state.plan.borrow().clone() else { return };
    let _disk = state.disk.lock();
    let is_unpacked = &state.options.is_unpacked;
    let desired = state.desired.lock().clone();
    let awaited =
        desired.into_iter().filter(|(pipeline, digest)| !is_unpacked(Some(pipeline), *digest));
    let awaited: BTreeSet<Digest> = awaited.map(|(_, digest)| digest).collect();
    let is_planned = |digest| plan.entries(digest).next().is_some();
    let is_base = |digest| {
        !state.options.patch_wait.is_zero()
            && state.folder.suits_as_base(digest)
            && is_unpacked(None, digest)
            && state.folder.check_space(1).is_ok()
    };
    let is_spared = |digest| is_planned(digest) || awaited.contains(&digest) || is_base(digest);
    state.remove_unless(is_planned, is_spared);

    let mut complete = BTreeMap::new();
    for (_, planned) in plan.artifacts() {
        let digest = planned.artifact.digest;
        let is_unpacked = is_unpacked(Some(&planned.pipeline), planned.artifact.digest);
        // An archive that is already unpacked is still offered to the neighbors, if its file
        // exists.
        let is_wanted = !is_unpacked || state.folder.file_of(digest).exists();
        let mut downloads = state.downloads.lock();
        let is_complete = is_wanted
            && downloads
                .entry(digest)
                .or_insert_with(|| download::start(state, planned.artifact))
                .is_complete();
        *complete.entry(planned.rollout).or_insert(true) &= is_unpacked || is_complete;
    }

    // Report this again with every plan, because a new session may be with another server.
    for (rollout, _) in complete.into_iter().filter(|(_, is_complete)| *is_complete) {
        state.news.add(Some(rollout), |report| report.is_complete = true);
    }
}

//! The options of distribution, and the state that its tasks share. This module must not depend on
//! how those tasks work.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::{
    archive::{Archive, Folder, blocking},
    error::FetchError,
    news::News,
    upstream::Upstream,
};
use swell_security::PeerKey;
use swell_session::Servers;
use swell_values::{
    digest::Digest,
    ids::{PipelineName, RolloutId, TargetName},
    units::ByteSize,
};
use swell_wire::distribution::{ArtifactRef, DistributionPlan};

/// Maximum number of concurrent early fetches. Each takes two connections to every neighbor.
const EARLY_AT_ONCE: usize = 4;

/// Says whether a pipeline, or any pipeline, has an artifact unpacked on this target. It may block.
type IsUnpacked = Box<dyn Fn(Option<&PipelineName>, Digest) -> bool + Send + Sync>;

/// How one agent takes part in distribution.
pub struct Options {
    pub name: TargetName,
    pub key: PeerKey,
    pub servers: Servers,
    /// The agent's data directory. Archives are kept in `archives/`, and a regional cache keeps its
    /// own in `cache/`.
    pub data_dir: PathBuf,
    /// Space that stays free on the disk of `data_dir`.
    pub reserve: ByteSize,
    /// The address of the peer port. None turns it off.
    pub listen: Option<SocketAddr>,
    /// Maximum bytes per second that this agent sends to other agents.
    pub upload_rate: ByteSize,
    /// The capacity of the store, if this agent is a regional cache.
    pub cache: Option<ByteSize>,
    /// How long a pipeline waits for a patch to be made. Zero turns patches off.
    pub patch_wait: Duration,
    /// Checks whether an artifact is already unpacked. It is then not fetched early, and its
    /// archive stays as a base of patches.
    pub is_unpacked: IsUnpacked,
}

/// One artifact that is planned or needed. A task fetches it until `stop`.
pub(crate) struct Download {
    pub artifact: ArtifactRef,
    /// The digest that plans and pipelines name. For a patch, it is that of the rebuilt archive.
    pub wanted: Digest,
    /// `None` until the archive's disk space is allocated.
    pub archive: watch::Sender<Option<Arc<Archive>>>,
    /// The error of the last attempt that a pipeline was waiting for.
    pub failure: watch::Sender<Option<Arc<FetchError>>>,
    /// The neighbors and caches that sent wrong bytes of this artifact.
    pub dropped: Mutex<BTreeSet<u32>>,
    pub stop: CancellationToken,
}

impl Download {
    pub fn new(artifact: ArtifactRef, wanted: Digest, stop: CancellationToken) -> Self {
        Self {
            artifact,
            wanted,
            archive: watch::Sender::default(),
            failure: watch::Sender::default(),
            dropped: Mutex::default(),
            stop,
        }
    }

    /// Returns the archive, after allocating its disk space if necessary. See
    /// [`State::with_space`] for `is_needed`.
    pub async fn open(
        &self,
        state: &Arc<State>,
        is_needed: bool,
    ) -> Result<Arc<Archive>, FetchError> {
        if let Some(archive) = self.archive.borrow().clone() {
            return Ok(archive);
        }
        let state = Arc::clone(state);
        let artifact = self.artifact;
        let opened = blocking(move || {
            let allocate = |folder: &Folder| folder.allocate(artifact, artifact.unpacked_size.0);
            let file = state.with_space(is_needed, allocate)?;
            Ok(Arc::new(Archive::open(&state.folder, artifact, file)))
        });
        let archive = opened.await?;
        self.archive.send_replace(Some(Arc::clone(&archive)));
        Ok(archive)
    }

    /// Whether all pieces are on the disk.
    pub fn is_complete(&self) -> bool {
        self.archive.borrow().as_ref().is_some_and(|archive| archive.pieces.borrow().is_complete())
    }
}

pub(crate) struct State {
    pub options: Options,
    pub upstream: Upstream,
    pub folder: Folder,
    /// Held while files in `folder` are created or removed. Take it before `downloads`.
    pub disk: Mutex<()>,
    /// The current plan, or `None` until a server has sent one.
    pub plan: watch::Sender<Option<Arc<DistributionPlan>>>,
    /// The artifacts of the releases that should run.
    pub desired: Mutex<Vec<(PipelineName, Digest)>>,
    /// The artifacts that pipelines wait for or are unpacking, each with the number of those
    /// pipelines.
    pub needs: watch::Sender<BTreeMap<Digest, usize>>,
    pub downloads: Mutex<BTreeMap<Digest, Arc<Download>>>,
    pub early_turns: Semaphore,
    /// Held while a patch is applied, which bounds the memory for patches.
    pub patch_turn: Semaphore,
    /// Notified when the set of archives that should exist may have changed.
    pub sweep_due: Notify,
    pub news: News,
    pub stop: CancellationToken,
}

impl State {
    pub fn new(options: Options) -> Self {
        Self {
            upstream: Upstream::new(options.servers.clone()),
            folder: Folder { path: options.data_dir.join("archives"), reserve: options.reserve },
            options,
            disk: Mutex::default(),
            plan: watch::Sender::default(),
            desired: Mutex::default(),
            needs: watch::Sender::default(),
            downloads: Mutex::default(),
            early_turns: Semaphore::new(EARLY_AT_ONCE),
            patch_turn: Semaphore::new(1),
            sweep_due: Notify::new(),
            news: News::default(),
            stop: CancellationToken::new(),
        }
    }

    /// The current plan, or an empty one if no server has sent any yet.
    pub fn present_plan(&self) -> Arc<DistributionPlan> {
        self.plan.borrow().clone().unwrap_or_default()
    }

    /// Whether a pipeline waits for the artifact `digest`.
    pub fn is_needed(&self, digest: Digest) -> bool {
        self.needs.borrow().contains_key(&digest)
    }

    /// Returns once a pipeline waits for the artifact `digest`.
    pub async fn until_needed(&self, digest: Digest) {
        drop(self.needs.subscribe().wait_for(|needs| needs.contains_key(&digest)).await);
    }

    /// The rollout under which the bytes of `digest` are reported.
    pub fn rollout_of(&self, digest: Digest) -> Option<RolloutId> {
        self.present_plan().entries(digest).next().map(|(_, planned)| planned.rollout)
    }

    /// Cancels each download that no pipeline needs, unless it `is_planned`. Then removes every
    /// archive that has no download and is not `spared`. The caller must hold `disk`. Blocking.
    pub fn remove_unless(
        &self,
        is_planned: impl Fn(Digest) -> bool,
        spared: impl Fn(Digest) -> bool,
    ) {
        let mut downloads = self.downloads.lock();
        let is_over = |_: &Digest, download: &mut Arc<Download>| {
            !is_planned(download.wanted) && !self.is_needed(download.wanted)
        };
        for (_, download) in downloads.extract_if(.., is_over) {
            download.stop.cancel();
        }
        let running: BTreeSet<Digest> = downloads.keys().copied().collect();
        drop(downloads);
        for digest in self.folder.list().difference(&running) {
            if !spared(*digest) {
                self.folder.remove(*digest);
            }
        }
    }

    /// Runs `work` on the archive directory. If `work` runs out of space and `is_needed` is set,
    /// removes the archives that were fetched early or kept as bases, and tries again. Nothing is
    /// removed unless that would free enough space. Blocking.
    pub fn with_space<T>(
        &self,
        is_needed: bool,
        work: impl Fn(&Folder) -> Result<T, FetchError>,
    ) -> Result<T, FetchError> {
        let _disk = self.disk.lock();
        match work(&self.folder) {
            Err(FetchError::NoSpace { needed, available, .. })
                if is_needed && available.0 + self.unneeded_bytes() >= needed.0 =>
            {
                self.remove_unless(|_| false, |_| false);
                work(&self.folder)
            }
            done => done,
        }
    }

    fn unneeded_bytes(&self) -> u64 {
        let unneeded = self
            .folder
            .list()
            .into_iter()
            .filter(|digest| !self.needs.borrow().contains_key(digest));
        unneeded
            .filter_map(|digest| self.folder.file_of(digest).metadata().ok())
            .map(|found| found.len())
            .sum()
    }
}

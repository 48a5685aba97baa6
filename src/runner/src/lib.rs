//! The runner, which runs the attempts that a server assigns, from the checkout to the artifact.
//! Attempts survive a crash of the runner or of the server. This crate does not depend on the
//! scheduler or on Raft.
//!
//! - `service`: the whole runner; `converge`: converges the running attempts on the assignments
//! - `session`, `log_readers`, `client`, `git_relay`: communication with the servers; `cluster`,
//!   `transfer`: an attempt's interface to it
//! - `folder`: the on-disk state of an attempt
//! - `run`: starts or resumes an attempt, and runs it to its end
//! - `checkout`, `phase`, `upload`: the steps of an attempt; `phase_outcome`: interprets a phase's
//!   exit
//! - `sources`: the commit with its submodules and LFS files
//! - `secrets`: the secrets of the phases; `test_reports`, `junit`: the results of the tests
//! - `image`: the image that the phases run in; `layers`: the unpacked layers of all images
//! - `cache`: reuses files of earlier builds, or their whole artifact
//! - `disk`: an attempt's size-limited file system, and the free space on the runner's disk
//! - `network`: the hosts that the phases may reach
//! - `log`: writes and reads an attempt's log; `follow`: reads it while it is written
//! - `report`: reports progress to the servers in order, with retries while there is no leader
//! - `host`: a fingerprint of this machine
//!
//! If the runner is killed with `kill -9` at any moment, the running phase continues in its shim,
//! and [`Attempts::run`] with the same job adopts it. A finished phase is not run again. An
//! unfinished checkout starts over. Uploads are simply repeated, because they are
//! content-addressed. The result of an attempt is written to disk before it is reported, unless the
//! disk is full. The report is retried until a server answers.
//!
//! If the machine itself has rebooted, files that phases wrote may be missing, so the attempt is
//! lost.
//!
//! Crash points, in the order in which they are passed: `attempt::acknowledging`, `attempt::begun`
//! (the directory exists), `attempt::before_checkout`, `attempt::checked_out` (not yet recorded),
//! `attempt::checkout_recorded`, for each phase that has a script `attempt::before_phase`,
//! `attempt::phase_recorded` (not yet started), `attempt::phase_started`, `attempt::phase_ended`
//! (not yet recorded), `attempt::phase_done`; then `attempt::packed`, `attempt::artifact_stored`,
//! `attempt::manifest_stored`, `attempt::upload_done`, `attempt::log_stored`,
//! `attempt::end_recorded`, `attempt::end_told`; and `attempt::discarding` (the directory has been
//! renamed).

mod cache;
mod checkout;
mod client;
pub mod cluster;
mod converge;
mod disk;
mod folder;
mod follow;
mod git_relay;
mod host;
mod image;
mod junit;
mod layers;
mod log;
mod log_readers;
mod network;
mod phase;
mod phase_outcome;
mod report;
mod run;
pub mod scale_hook;
mod secrets;
pub mod service;
mod session;
mod sources;
mod test_reports;
mod transfer;
mod upload;

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::stream::BoxStream;
use tokio::{
    sync::{OwnedMutexGuard, watch},
    task::spawn_blocking,
};

pub use self::folder::FolderError;
pub use self::network::read_site_ca;
pub use self::transfer::FETCH_TIMEOUT;
use self::{
    cluster::Cluster,
    folder::{AttemptKey, Folder},
    follow::FollowedLogs,
    layers::Layers,
    run::Run,
};
use swell_git::Mirrors;
use swell_model::{
    build::{Build, caps::BuildCaps, network::NetworkSettings},
    ids::BuildId,
    interfaces::{LogChunk, LogSource},
    pipeline::SourceAccess,
};
pub use swell_sandbox::isolation::Level;
use swell_sandbox::runtime::{self, ShimRuntime};
use swell_system::{error_chain::chain, files::failed};

/// The lock on an attempt that is being worked on. Blocking work holds a clone, so that no other
/// task starts on the attempt before that work has finished.
type Hold = Arc<OwnedMutexGuard<()>>;

/// Number of tries to remove an attempt.
const DISCARD_TRIES: u32 = 3;
const DISCARD_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// Where a commit is fetched from.
#[derive(Debug, Clone)]
pub struct GitSource {
    /// A path or an address that git can fetch from.
    pub url: String,
    /// The password of the runner's relay, for a repository that the cluster hosts.
    pub token: Option<String>,
}

/// One attempt to run, with its build and its sources.
#[derive(Debug, Clone)]
pub struct AttemptJob {
    /// The build, as recorded in the replicated state.
    pub build: Build,
    /// Number of the attempt within the build.
    pub attempt: u32,
    /// The path of the pipeline file in the repository.
    pub file: String,
    pub source: GitSource,
    pub access: SourceAccess,
}

/// How attempts are run on this machine.
#[derive(Debug, Clone)]
pub struct AttemptsOptions {
    /// The data directory, which holds the attempts in `attempts/`. Only one process may use it at
    /// a time.
    pub data_dir: PathBuf,
    /// Starts the shims that run phases.
    pub shim: ShimRuntime,
    /// What this machine allows: see [`swell_sandbox::isolation::probe`].
    pub isolation: Level,
    /// Whether phases may run as plain processes if the machine cannot isolate them. Only for
    /// `swell dev` and the demo.
    pub allow_unisolated: bool,
    /// The upper limits for builds, whatever they request.
    pub caps: BuildCaps,
    /// The upper limit on the hosts that builds may reach, and the site's CA and proxy.
    pub network: NetworkSettings,
    /// How long a fetch is retried while its source does not answer. After that, the attempt is
    /// lost.
    pub fetch_timeout: Duration,
}

/// Why attempts cannot be run here.
#[derive(Debug, thiserror::Error)]
pub enum AttemptError {
    /// Builds cannot be isolated, so they would have full access to the machine.
    #[error(
        "builds cannot be isolated on this machine ({0}); `swell doctor` says what to change, and only `swell dev` runs them regardless"
    )]
    NotIsolated(String),
    /// Volumes are unavailable, so builds could fill the machine's disk.
    #[error(
        "the disks of builds cannot be bounded here ({0}); install e2fsprogs and mount, and load the kernel's module `loop`"
    )]
    NoVolumes(String),
    /// The data directory cannot be used.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The process is shutting down.
    #[error("the program is shutting down")]
    ShuttingDown,
}

/// The attempts of one runner. Cheap to clone.
#[derive(Clone)]
pub struct Attempts {
    inner: Arc<Inner>,
}

struct Inner {
    options: AttemptsOptions,
    /// The reason why phases are not isolated. `None` if they are.
    unisolated: Option<String>,
    /// Whether attempts get volumes, and with them their own user ids. Only `swell dev` may run
    /// without volumes.
    has_volumes: bool,
    /// The directory `attempts/` below `data_dir`.
    root: PathBuf,
    /// Distinguishes this runner's control groups from those of another runner on the same machine.
    tag: String,
    mirrors: Mirrors,
    caches: cache::layers::CacheLayers,
    layers: Layers,
    cluster: Arc<dyn Cluster>,
    /// One lock for each attempt on disk, so that only one task works on an attempt at a time.
    holds: Mutex<HashMap<AttemptKey, Arc<tokio::sync::Mutex<()>>>>,
    logs: FollowedLogs,
}

impl Attempts {
    /// Opens the build attempts that an earlier runner left in `options.data_dir`, without starting
    /// or stopping anything. A phase that is still running stays unwatched until [`Attempts::run`]
    /// takes it over or [`Attempts::discard`] ends it.
    ///
    /// # Errors
    /// When builds cannot be isolated and that is not allowed, or when the directory cannot be
    /// used.
    pub async fn open(
        options: AttemptsOptions,
        mirrors: Mirrors,
        cluster: Arc<dyn Cluster>,
    ) -> Result<Self, AttemptError> {
        let unisolated = match &options.isolation {
            Level::Full => None,
            Level::None { why } if options.allow_unisolated => Some(why.clone()),
            Level::None { why } => return Err(AttemptError::NotIsolated(why.clone())),
        };
        if let Some(why) = &unisolated {
            tracing::warn!(
                reason = why,
                "builds are NOT isolated: their scripts run as plain processes of this user"
            );
        }

        let has_volumes = match swell_sandbox::volume::probe() {
            _ if unisolated.is_some() => false,
            Ok(()) => true,
            Err(why) if options.allow_unisolated => {
                tracing::warn!(reason = why, "the disks of builds are NOT bounded");
                false
            }
            Err(why) => return Err(AttemptError::NoVolumes(why)),
        };

        let data_dir = options.data_dir.clone();
        let prepared = spawn_blocking(move || {
            let root = data_dir.join("attempts");
            folder::make_dir(&root)?;
            Ok::<_, FolderError>(root.canonicalize().map_err(failed("resolve", &root))?)
        });
        let root = prepared.await.map_err(|_| AttemptError::ShuttingDown)??;
        let leftovers = root.clone();

        // Remove them in the background, because builds may have left many files.
        drop(spawn_blocking(move || folder::remove_leftovers(&leftovers)));
        let tag = swell_model::digest::Digest::of(root.as_os_str().as_encoded_bytes()).hex()[..8]
            .to_owned();
        let layers = Layers::beside(&root, options.caps.image_disk);
        let caches =
            cache::layers::CacheLayers::at(root.with_file_name("caches"), options.caps.caches);
        let holds = Mutex::default();
        let logs = FollowedLogs::default();

        Ok(Self {
            inner: Arc::new(Inner {
                options,
                caches,
                unisolated,
                has_volumes,
                root,
                tag,
                mirrors,
                layers,
                cluster,
                holds,
                logs,
            }),
        })
    }

    /// Lists the attempts that have a directory on disk, such as after a restart, in order. Reads
    /// one directory.
    pub fn on_disk(&self) -> Vec<(BuildId, u32)> {
        let entries = std::fs::read_dir(&self.inner.root).into_iter().flatten().flatten();
        let mut keys: Vec<_> =
            entries.filter_map(|entry| folder::key_of(entry.file_name().to_str()?)).collect();
        keys.sort();
        keys
    }

    /// Starts or resumes an attempt, runs it to its end, and reports the result.
    ///
    /// Returns true if the servers have the result, or if they say that the attempt is no longer
    /// the live one, in which case it is deleted. Returns false if the result could not be
    /// reported, and the caller must then call again.
    ///
    /// Setting `stopped` to true cancels the attempt. Its running phase is asked to stop and then
    /// killed, and the attempt is reported as canceled.
    pub async fn run(&self, job: AttemptJob, stopped: watch::Receiver<bool>) -> bool {
        let key = (job.build.id, job.attempt);
        let hold = self.hold(key).await;
        let (build, attempt) = key;
        // Box this large future, because each enclosing future would otherwise copy it on the
        // stack.
        if let Err(why) =
            Box::pin(Run::new(self.inner.clone(), job, stopped, hold).until_its_end()).await
        {
            tracing::warn!(%build, attempt, reason = why, "failed to report an attempt, taking it up again");
            return false;
        }
        true
    }

    /// Kills all processes of an attempt at once, and removes all its files.
    pub async fn discard(&self, build: BuildId, attempt: u32) {
        let key = (build, attempt);
        let hold = self.hold(key).await;
        self.inner.discard(key, hold).await;
        self.holds().remove(&key);
    }

    async fn hold(&self, key: AttemptKey) -> Hold {
        let lock = self.holds().entry(key).or_default().clone();
        Arc::new(lock.lock_owned().await)
    }

    fn holds(&self) -> std::sync::MutexGuard<'_, HashMap<AttemptKey, Arc<tokio::sync::Mutex<()>>>> {
        self.inner.holds.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn folder(&self, key: AttemptKey) -> Folder {
        Folder::of(&self.root, key)
    }

    async fn discard(&self, key: AttemptKey, hold: Hold) {
        let folder = self.folder(key);
        for attempt in 1..=DISCARD_TRIES {
            match discard_once(&folder, hold.clone()).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::error!(error, folder = %folder.path().display(), attempt, "failed to remove an attempt")
                }
            }
            tokio::time::sleep(DISCARD_AGAIN_AFTER).await;
        }
    }
}

async fn discard_once(folder: &Folder, hold: Hold) -> Result<(), String> {
    let log = folder.log();
    let segments =
        spawn_blocking(move || log::segments(&log)).await.map_err(|error| error.to_string())?;
    for (_, _, dir) in segments {
        runtime::clear(&dir).await.map_err(|error| chain(&error))?;
    }
    let folder = folder.clone();
    let removed = spawn_blocking(move || {
        let _held = hold;
        folder.remove()
    });
    removed.await.map_err(|error| error.to_string())?.map_err(|error| chain(&error))
}

impl LogSource for Attempts {
    fn follow(
        &self,
        build: BuildId,
        attempt: u32,
        start: u64,
    ) -> Option<BoxStream<'static, LogChunk>> {
        let folder = self.inner.folder((build, attempt));
        folder.exists().then(|| self.inner.logs.follow(folder, start))
    }
}

//! Opens, runs and discards the attempts of a runner. Only one task works on an attempt at a time.

use std::{collections::HashMap, sync::Arc};

use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::{sync::watch, task::spawn_blocking};

use super::{
    cache::layers::CacheLayers,
    cluster::Cluster,
    context::{Context, Hold},
    folder::{self, AttemptKey, FolderError},
    follow::FollowedLogs,
    job::{AttemptJob, AttemptsOptions},
    layers::Layers,
    run::Run,
};
use swell_git::Mirrors;
use swell_sandbox::isolation::Level;
use swell_system::files::failed;
use swell_values::{digest::Digest, ids::BuildId};
use swell_wire::{build::messages::LogChunk, interfaces::LogSource};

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
        "the disk usage of builds cannot be limited on this machine ({0}); install e2fsprogs \
         and mount, and load the kernel's module `loop`"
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
    pub(super) context: Arc<Context>,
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
        let tag = Digest::of(root.as_os_str().as_encoded_bytes()).hex()[..8].to_owned();
        let layers = Layers::beside(&root, options.caps.image_disk);
        let caches = CacheLayers::at(root.with_file_name("caches"), options.caps.caches);
        let holds = Mutex::default();
        let logs = FollowedLogs::default();

        Ok(Self {
            context: Arc::new(Context {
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
        let entries = std::fs::read_dir(&self.context.root).into_iter().flatten().flatten();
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
            Box::pin(Run::new(self.context.clone(), job, stopped, hold).until_its_end()).await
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
        self.context.discard(key, hold).await;
        self.holds().remove(&key);
    }

    pub(super) async fn hold(&self, key: AttemptKey) -> Hold {
        let lock = self.holds().entry(key).or_default().clone();
        Arc::new(lock.lock_owned().await)
    }

    fn holds(
        &self,
    ) -> parking_lot::MutexGuard<'_, HashMap<AttemptKey, Arc<tokio::sync::Mutex<()>>>> {
        self.context.holds.lock()
    }
}

impl LogSource for Attempts {
    fn follow(
        &self,
        build: BuildId,
        attempt: u32,
        start: u64,
    ) -> Option<BoxStream<'static, LogChunk>> {
        let folder = self.context.folder((build, attempt));
        folder.exists().then(|| self.context.logs.follow(folder, start))
    }
}

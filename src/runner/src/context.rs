//! The state that all attempts of a runner share, and the removal of an attempt.

use std::{collections::HashMap, path::PathBuf, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::OwnedMutexGuard, task::spawn_blocking};

use super::{
    accessory_shims::clear_accessories,
    cache::layers::CacheLayers,
    cluster::Cluster,
    folder::{AttemptKey, Folder},
    follow::FollowedLogs,
    job::AttemptsOptions,
    layers::Layers,
    log,
};
use swell_git::Mirrors;
use swell_sandbox::runtime;
use swell_system::error_chain::chain;

/// The lock on an attempt that is being worked on. Blocking work holds a clone, so that no other
/// task starts on the attempt before that work has finished.
pub(super) type Hold = Arc<OwnedMutexGuard<()>>;

/// Number of tries to remove an attempt.
const DISCARD_TRIES: u32 = 3;
const DISCARD_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// The shared state of one runner.
pub(super) struct Context {
    pub options: AttemptsOptions,
    /// The reason why phases are not isolated. `None` if they are.
    pub unisolated: Option<String>,
    /// Whether attempts get volumes, and with them their own user ids. Only `swell dev` may run
    /// without volumes.
    pub has_volumes: bool,
    /// The directory `attempts/` below `data_dir`.
    pub root: PathBuf,
    /// Distinguishes this runner's control groups from those of another runner on the same machine.
    pub tag: String,
    pub mirrors: Mirrors,
    pub caches: CacheLayers,
    pub layers: Layers,
    pub cluster: Arc<dyn Cluster>,
    /// One lock for each attempt on disk, so that only one task works on an attempt at a time.
    pub holds: Mutex<HashMap<AttemptKey, Arc<tokio::sync::Mutex<()>>>>,
    pub logs: FollowedLogs,
}

impl Context {
    pub fn folder(&self, key: AttemptKey) -> Folder {
        Folder::of(&self.root, key)
    }

    pub async fn discard(&self, key: AttemptKey, hold: Hold) {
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
    clear_accessories(folder).await?;
    let folder = folder.clone();
    let removed = spawn_blocking(move || {
        let _held = hold;
        folder.remove()
    });
    removed.await.map_err(|error| error.to_string())?.map_err(|error| chain(&error))
}

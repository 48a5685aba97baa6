//! This server's in-memory state for the on-disk cache of a repository: its locks, and what is
//! known about its refs.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{RwLock, Semaphore, SemaphorePermit};

/// How long a request waits for the `changing` lock before it is refused as busy.
pub(super) const TURN_TIMEOUT: Duration = Duration::from_secs(60);

/// The locks and flags of a repository's on-disk cache. Cheap to clone.
#[derive(Clone)]
pub(super) struct Cache {
    /// The lock for changing the cache's refs. Holding it is called having the turn.
    pub changing: Arc<Semaphore>,
    /// Each push that git receives holds this lock shared. The exclusive holder may remove the
    /// objects of pushes that were not accepted.
    pub receiving: Arc<RwLock<()>>,
    /// Set when git reports missing objects. The cache is then checked before it is used again.
    pub suspect: Arc<AtomicBool>,
    /// The lock for checking the cache, and for rebuilding it if the check finds damage.
    pub checking: Arc<Semaphore>,
    /// Number of pushes with bundles that git completed in this cache since it was last compared
    /// with the cluster's state. The cache already has their objects.
    pub pushed_here: Arc<AtomicU64>,
    refs: Arc<Mutex<Refs>>,
}

/// What is known of the refs in a cache.
#[derive(Clone, Copy, Default, PartialEq)]
enum Refs {
    /// The refs have not been compared with the cluster's state.
    #[default]
    Unknown,
    /// The holder of the `changing` lock is updating the refs to match the cluster's state.
    Compared,
    /// The refs match this revision of the repository, or a newer one.
    AsOf(u64),
}

impl Cache {
    pub fn new() -> Self {
        let one = || Arc::new(Semaphore::new(1));
        Self {
            changing: one(),
            receiving: Arc::default(),
            suspect: Arc::default(),
            checking: one(),
            pushed_here: Arc::default(),
            refs: Arc::default(),
        }
    }

    /// Waits for the lock for changing refs, for at most [`TURN_TIMEOUT`].
    pub async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        tokio::time::timeout(TURN_TIMEOUT, self.changing.acquire()).await.ok()?.ok()
    }

    /// Whether the cache's refs match `revision` of the repository, or a newer one.
    pub fn has_refs_of(&self, revision: u64) -> bool {
        matches!(*self.refs(), Refs::AsOf(known) if known >= revision)
    }

    /// Records that the holder of the `changing` lock has started to update the refs from the
    /// cluster's state.
    pub fn compare(&self) {
        *self.refs() = Refs::Compared;
    }

    /// Records that the refs now match `revision`, unless `forget_refs` was called during the
    /// update.
    pub fn compared(&self, revision: u64) {
        let mut refs = self.refs();
        if *refs == Refs::Compared {
            *refs = Refs::AsOf(revision);
        }
    }

    /// Marks the refs as unknown, because a process that no longer held the lock may have moved
    /// them.
    pub fn forget_refs(&self) {
        *self.refs() = Refs::Unknown;
    }

    fn refs(&self) -> MutexGuard<'_, Refs> {
        self.refs.lock()
    }
}

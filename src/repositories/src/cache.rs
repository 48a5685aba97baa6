//! What this server knows of a repository's cache on its disk, and who may change it. Knows nothing
//! of git.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use tokio::sync::{RwLock, Semaphore, SemaphorePermit};

/// How long a request waits for its turn before it is refused as busy.
pub(super) const TURN_TIMEOUT: Duration = Duration::from_secs(60);

/// Locks and marks of a repository's cache on disk. Cheap to clone.
#[derive(Clone)]
pub(super) struct Cache {
    /// The right to change its refs.
    pub changing: Arc<Semaphore>,
    /// Held by each push that git receives; whoever has it alone may remove what was not accepted.
    pub receiving: Arc<RwLock<()>>,
    /// Set when git missed objects in it: it is checked before it is used again.
    pub suspect: Arc<AtomicBool>,
    /// The right to check it, and to rebuild it for what the check found.
    pub checking: Arc<Semaphore>,
    /// Bundles of pushes that git completed in it since it was last compared with state: it has
    /// their objects.
    pub pushed_here: Arc<AtomicU64>,
    refs: Arc<Mutex<Refs>>,
}

/// What is known of the refs in a cache.
#[derive(Clone, Copy, Default, PartialEq)]
enum Refs {
    /// Nothing, before they are compared with state.
    #[default]
    Unknown,
    /// Whoever may change them makes them those in state.
    Compared,
    /// They are those of this revision of the repository, or newer.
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

    /// Waits for the right to change its refs, for at most [`TURN_TIMEOUT`].
    pub async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        tokio::time::timeout(TURN_TIMEOUT, self.changing.acquire()).await.ok()?.ok()
    }

    /// Whether its refs are those that state had at `revision` of the repository, or newer.
    pub fn has_refs_of(&self, revision: u64) -> bool {
        matches!(*self.refs(), Refs::AsOf(known) if known >= revision)
    }

    /// Its refs are now compared with state, by whoever may change them.
    pub fn compare(&self) {
        *self.refs() = Refs::Compared;
    }

    /// Its refs were made those of `revision`, unless somebody may have moved them meanwhile.
    pub fn compared(&self, revision: u64) {
        let mut refs = self.refs();
        if *refs == Refs::Compared {
            *refs = Refs::AsOf(revision);
        }
    }

    /// Somebody may have moved its refs who no longer had the right to.
    pub fn forget_refs(&self) {
        *self.refs() = Refs::Unknown;
    }

    fn refs(&self) -> MutexGuard<'_, Refs> {
        self.refs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

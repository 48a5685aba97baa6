//! The leader's way to repositories elsewhere: a few requests to a host at a time, and one listing for all pipelines of a repository. Knows
//! nothing of what follows from refs.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

use swell_git::{CommitFiles, GitError, Mirrors, RemoteRefs};
use swell_model::{
    ids::SecretName,
    pipeline::{Address, Pipeline},
    repository::CommitId,
    trigger::{
        Forge, Trigger,
        refs::PULL_REQUEST_REFS,
        status::{PendingStatus, StatusFailure, StatusSender},
    },
};

/// Hosts are spread over so many groups of so many places, so that one that does not answer keeps few others waiting.
const HOST_GROUPS: usize = 8;
const PLACES_EACH: usize = 4;
/// Time for which a listing serves other pipelines.
const SHARED_FOR: Duration = Duration::from_secs(2);

/// Refs, or the reason why there are none.
type Listed = Result<Arc<RemoteRefs>, Arc<GitError>>;

/// Address, login, and whether pull requests are listed.
type ListingKey = (String, Option<SecretName>, bool);

/// Reads repositories elsewhere, and sends to their forges.
pub struct Remotes {
    mirrors: Mirrors,
    sender: Arc<dyn StatusSender>,
    listings: Mutex<BTreeMap<ListingKey, Arc<Listing>>>,
    listing: HostPlaces,
    fetching: HostPlaces,
    sending: HostPlaces,
}

struct Listing {
    begun_at: Instant,
    /// The log index that was applied when it began.
    applied: u64,
    refs: OnceCell<Listed>,
}

struct HostPlaces(RandomState, [Semaphore; HOST_GROUPS]);

impl HostPlaces {
    fn new() -> Self {
        Self(RandomState::new(), std::array::from_fn(|_| Semaphore::new(PLACES_EACH)))
    }

    async fn enter(&self, url: &str) -> Option<SemaphorePermit<'_>> {
        let hash = url.parse::<Address>().map_or(0, |address| self.0.hash_one(address.host()));
        self.1[hash as usize % HOST_GROUPS].acquire().await.ok()
    }
}

impl Remotes {
    /// Fetches into `mirrors`, and gives commit statuses to `sender`.
    pub fn new(mirrors: Mirrors, sender: Arc<dyn StatusSender>) -> Self {
        let (listing, fetching, sending) = (HostPlaces::new(), HostPlaces::new(), HostPlaces::new());
        Self { mirrors, sender, listings: Mutex::default(), listing, fetching, sending }
    }

    /// The refs at `url`, from a listing that began after the trigger asked for one and `after` the pipeline's last one ended, so that no
    /// ref seems to move back. `applied` is the present log index.
    pub(super) async fn list(
        &self,
        pipeline: &Pipeline,
        url: &str,
        trigger: &Trigger,
        applied: u64,
        after: Option<Instant>,
    ) -> Listed {
        // Also where another pipeline has listed: this one may not be allowed to use the login.
        let mirrors = self.mirrors.for_pipeline(pipeline).await?;
        let key = (url.to_owned(), pipeline.source_login().map(|login| login.secret.clone()), trigger.settings.forks);
        let listing = {
            let mut listings = self.listings.lock().unwrap_or_else(PoisonError::into_inner);
            listings.retain(|_, listing| listing.begun_at.elapsed() < SHARED_FOR);
            let recent =
                listings.remove(&key).filter(|listing| listing.applied >= trigger.requested && Some(listing.begun_at) > after);
            let listing =
                recent.unwrap_or_else(|| Arc::new(Listing { begun_at: Instant::now(), applied, refs: OnceCell::new() }));
            listings.insert(key, Arc::clone(&listing));
            listing
        };
        let patterns: &[&str] = if trigger.settings.forks { &PULL_REQUEST_REFS } else { &[] };
        let list = || async {
            let _place = self.listing.enter(url).await;
            mirrors.ls_remote_with(url, patterns).await.map(Arc::new).map_err(Arc::new)
        };
        listing.refs.get_or_init(list).await.clone()
    }

    /// Fetches `commit` from the pipeline's source at `url`, unless the mirror has it.
    pub(super) async fn commit_files(&self, pipeline: &Pipeline, url: &str, commit: &CommitId) -> Result<CommitFiles, GitError> {
        let _place = self.fetching.enter(url).await;
        let mirror = self.mirrors.for_pipeline(pipeline).await?.of(url, None).await?;
        mirror.fetch_commit(commit).await?;
        Ok(mirror.commit_files())
    }

    /// Tries once to send a commit status.
    pub(super) async fn send(&self, forge: &Forge, repository: &str, status: &PendingStatus) -> Result<(), StatusFailure> {
        let _place = self.sending.enter(&forge.url).await;
        self.sender.send(forge, repository, status).await
    }
}

//! The leader's access to remote repositories. Only a few requests go to a host at a time, and all
//! pipelines of a repository share one listing of its refs.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, Semaphore, SemaphorePermit};

use swell_git::{CommitFiles, GitError, Mirrors, RemoteRefs};
use swell_records::{
    pipeline::{Address, Pipeline},
    repository::CommitId,
    trigger::{
        Forge, Trigger,
        status::{PendingStatus, StatusFailure, StatusSender},
    },
};
use swell_rules::source::trigger::refs::PULL_REQUEST_REFS;
use swell_values::ids::SecretName;

/// Number of groups into which hosts are hashed. Each group has its own request slots, so an
/// unresponsive host blocks only a few other hosts.
const HOST_GROUPS: usize = 8;
const PLACES_EACH: usize = 4;
/// Extra slots in each group, reserved for listings that were explicitly requested.
const REQUESTED_PLACES_EACH: usize = 2;
/// Time for which other pipelines may reuse a listing.
const SHARED_FOR: Duration = Duration::from_secs(2);

/// The listed refs, or the error of the listing.
type Listed = Result<Arc<RemoteRefs>, Arc<GitError>>;

/// Address, login, and whether pull requests are listed.
type ListingKey = (String, Option<SecretName>, bool);

/// Reads remote repositories, and sends commit statuses to their forges.
pub struct Remotes {
    mirrors: Mirrors,
    sender: Arc<dyn StatusSender>,
    listings: Mutex<BTreeMap<ListingKey, Arc<Listing>>>,
    listing: ListingPlaces,
    fetching: HostPlaces,
    sending: HostPlaces,
}

struct Listing {
    begun_at: Instant,
    /// The applied log index at the time when the listing began.
    applied: u64,
    /// Notified once any pipeline that shares the listing explicitly requests it.
    requested: Notify,
    refs: OnceCell<Listed>,
}

struct HostPlaces {
    hasher: RandomState,
    groups: [Semaphore; HOST_GROUPS],
}

impl HostPlaces {
    fn new(places_each: usize) -> Self {
        Self {
            hasher: RandomState::new(),
            groups: std::array::from_fn(|_| Semaphore::new(places_each)),
        }
    }

    async fn enter(&self, url: &str) -> Option<SemaphorePermit<'_>> {
        let hash = url.parse::<Address>().map_or(0, |address| self.hasher.hash_one(address.host()));
        self.groups[hash as usize % HOST_GROUPS].acquire().await.ok()
    }
}

/// The slots for listings. Polls may use only some of them, because thousands of polls may be
/// waiting, for example after a change of leader.
struct ListingPlaces {
    common: HostPlaces,
    requested: HostPlaces,
}

impl ListingPlaces {
    fn new() -> Self {
        Self {
            common: HostPlaces::new(PLACES_EACH),
            requested: HostPlaces::new(REQUESTED_PLACES_EACH),
        }
    }

    /// Waits for a common slot. Once `requested` is ready, a reserved slot is accepted too.
    async fn enter(
        &self,
        url: &str,
        requested: impl Future<Output = ()>,
    ) -> Option<SemaphorePermit<'_>> {
        let ahead_of_polls = async {
            requested.await;
            self.requested.enter(url).await
        };
        tokio::select! {
            biased;
            place = self.common.enter(url) => place,
            place = ahead_of_polls => place,
        }
    }
}

impl Remotes {
    /// Fetches into `mirrors`, and gives commit statuses to `sender`.
    pub fn new(mirrors: Mirrors, sender: Arc<dyn StatusSender>) -> Self {
        let listing = ListingPlaces::new();
        let fetching = HostPlaces::new(PLACES_EACH);
        let sending = HostPlaces::new(PLACES_EACH);
        Self { mirrors, sender, listings: Mutex::default(), listing, fetching, sending }
    }

    /// Lists the refs at `url`. A shared listing is reused only if it began after the trigger's
    /// request and after `after`, the end of this pipeline's previous listing. This ensures that no
    /// ref appears to move backward.
    ///
    /// `applied` is the current log index. Once `requested` is ready, the listing no longer waits
    /// behind polls.
    pub(crate) async fn list(
        &self,
        pipeline: &Pipeline,
        url: &str,
        trigger: &Trigger,
        applied: u64,
        after: Option<Instant>,
        requested: impl Future<Output = ()>,
    ) -> Listed {
        // Do this even if another pipeline's listing is reused, because this pipeline may not be
        // allowed to use the login.
        let mirrors = self.mirrors.for_pipeline(pipeline).await?;
        let key = (
            url.to_owned(),
            pipeline.source_login().map(|login| login.secret.clone()),
            trigger.settings.forks,
        );

        let listing = {
            let mut listings = self.listings.lock();
            listings.retain(|_, listing| listing.begun_at.elapsed() < SHARED_FOR);
            let recent = listings.remove(&key).filter(|listing| {
                listing.applied >= trigger.requested && Some(listing.begun_at) > after
            });
            let listing = recent.unwrap_or_else(|| {
                Arc::new(Listing {
                    begun_at: Instant::now(),
                    applied,
                    requested: Notify::new(),
                    refs: OnceCell::new(),
                })
            });
            listings.insert(key, Arc::clone(&listing));
            listing
        };

        let mut patterns = vec!["refs/tags/*"];
        if trigger.settings.forks {
            patterns.extend(PULL_REQUEST_REFS);
        }
        let list = || async {
            let _place = self.listing.enter(url, listing.requested.notified()).await;
            mirrors.ls_remote_with(url, &patterns).await.map(Arc::new).map_err(Arc::new)
        };
        let mut listed = pin!(listing.refs.get_or_init(list));
        tokio::select! {
            refs = &mut listed => return refs.clone(),
            () = requested => listing.requested.notify_one(),
        }
        listed.await.clone()
    }

    /// Fetches `commit` from the pipeline's source at `url`, unless the mirror has it.
    pub(crate) async fn commit_files(
        &self,
        pipeline: &Pipeline,
        url: &str,
        commit: &CommitId,
    ) -> Result<CommitFiles, GitError> {
        let mirror = self.mirrors.for_pipeline(pipeline).await?.of(url, None).await?;
        if !mirror.has(commit).await? {
            let _place = self.fetching.enter(url).await;
            mirror.fetch_commit(commit).await?;
        }
        Ok(mirror.commit_files())
    }

    /// Tries once to send a commit status.
    pub(crate) async fn send(
        &self,
        forge: &Forge,
        repository: &str,
        status: &PendingStatus,
    ) -> Result<(), StatusFailure> {
        let _place = self.sending.enter(&forge.url).await;
        self.sender.send(forge, repository, status).await
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::future::{pending, ready};

    use futures::{FutureExt as _, poll};

    use super::*;
    use swell_git::GitSettings;
    use swell_records::tables::key;
    use swell_rules::{
        source::trigger::testing::AnyStatus,
        testing::{FILE, World},
    };

    const URL: &str = "https://forge.example/team/shop.git";

    #[tokio::test]
    async fn listing_passes_the_polls_of_its_host_once_it_is_requested() {
        let places = ListingPlaces::new();
        let enter_poll = || places.enter(URL, pending());
        let _running: Vec<_> =
            (0..PLACES_EACH).map(|_| enter_poll().now_or_never().unwrap()).collect();
        let delivery = Notify::new();
        let mut first = Box::pin(enter_poll());
        let mut second = Box::pin(places.enter(URL, delivery.notified()));
        assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());

        delivery.notify_one();
        assert!(poll!(&mut second).is_ready() && poll!(&mut first).is_pending());
        let enter_requested = || places.enter(URL, ready(())).now_or_never();
        let _requested: Vec<_> =
            (0..REQUESTED_PLACES_EACH).map(|_| enter_requested().unwrap()).collect();
        assert!(enter_requested().is_none());
    }

    #[tokio::test]
    async fn commit_that_the_mirror_has_waits_for_no_fetch_from_its_host() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        std::fs::create_dir(&root).unwrap();
        let script = "git init -q shop && git -C shop -c user.name=Ada -c user.email=ada@x commit -q --allow-empty -m first";
        let mut create = std::process::Command::new("sh");
        assert!(
            create
                .args(["-c", script])
                .env("GIT_CONFIG_GLOBAL", "/dev/null")
                .current_dir(&root)
                .status()
                .unwrap()
                .success()
        );
        let url = root.join("shop").display().to_string();
        let settings =
            GitSettings { local_roots: vec![root.display().to_string()], ..GitSettings::default() };
        let mirrors = Mirrors::open(dir.path().join("mirrors"))
            .await
            .unwrap()
            .with_settings(&settings)
            .unwrap();
        let (_, commit) = mirrors.ls_remote(&url).await.unwrap().refs.remove(0);
        let pipeline: Pipeline = World::with_fleet(2, FILE).0.get(key("shop"));
        let remotes = Remotes::new(mirrors, Arc::new(AnyStatus));
        remotes.commit_files(&pipeline, &url, &commit).await.unwrap();

        let _places =
            futures::future::join_all((0..PLACES_EACH).map(|_| remotes.fetching.enter(&url))).await;
        let files = tokio::time::timeout(
            Duration::from_secs(20),
            remotes.commit_files(&pipeline, &url, &commit),
        )
        .await;
        assert!(matches!(files, Ok(Ok(_))), "it waited for a place");
    }
}

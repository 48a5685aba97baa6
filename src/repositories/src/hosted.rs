//! The repositories that Groundswell hosts. Their refs are part of the cluster's state, and their
//! objects are stored as bundles. The repository on this server's disk is only a disposable cache.
//! All access to Raft and the content store goes through a [`PushSink`].
//!
//! The refs in a cache change when a push is accepted, when the cache catches up with the cluster's
//! state, and when they are packed. The `changing` lock serializes all three.

mod following;
mod merging;
mod rebuilding;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt::Display,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::{Method, Request, Response, StatusCode, body::Body, header::CONTENT_LENGTH};
use parking_lot::Mutex;

use crate::{
    GitBody, PushSink, RepositoryState, SinkError,
    cache::{Cache, TURN_TIMEOUT},
    cgi,
    housekeeping::{RemoveFile, tidy},
    places::Places,
    pre_receive::{PRE_RECEIVE, PushSession},
    preamble::Preamble,
    side_band::Followed,
};
use swell_git::{
    CommitFiles, GitError, bundle,
    command::{Git, local_refs},
    files, leftovers,
};
use swell_records::repository::{Bundle, CommitId};
use swell_system::disk_space::{self, DiskSpace, NoSpace};
use swell_values::{ids::RepositoryName, principal::Principal};

/// The largest pack that one push may send, in bytes.
const PUSH_BYTES_MAX: u64 = 4 << 30;
/// Size of the smallest push for which there must be disk space, in bytes.
const PUSH_BYTES_MIN: u64 = 1 << 20;
/// Number of copies of a push on disk before git answers: as git received it, as a bundle, and in
/// the content store, which may share the disk.
const PUSH_COPIES: u64 = 3;
/// Maximum size of a listing of missing objects, in bytes. It fits about a million objects.
const MISSING_BYTES_MAX: usize = 64 << 20;
/// The file in a cache that lists the applied bundles by their hexadecimal digests.
const APPLIED: &str = "groundswell-bundles";

/// What a client may do. The caller has already checked the permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// Fetch and clone.
    Read { fetcher: Principal },
    /// Fetch, clone and push.
    Write {
        /// The principal who pushes. It is recorded in the event log, and inherited by the builds
        /// that the push starts.
        pusher: Principal,
    },
}

/// The repositories that this server's users fetch from and push to. Cheap to clone.
#[derive(Clone)]
pub struct HostedRepositories {
    root: PathBuf,
    git: Git,
    sink: Arc<dyn PushSink>,
    /// The state of each cache, with one entry per repository.
    pub(super) caches: Arc<Mutex<HashMap<RepositoryName, Cache>>>,
    pub(super) places: Places,
    /// Returns the disk space at a path.
    pub(super) disk_space: fn(&Path) -> std::io::Result<DiskSpace>,
}

impl HostedRepositories {
    /// Keeps caches under `root`, which is created if necessary. Removes the leftovers of an
    /// earlier process. Fails on disk errors.
    pub async fn open(root: impl Into<PathBuf>, sink: Arc<dyn PushSink>) -> Result<Self, GitError> {
        let git = Git::with_config_in(&root.into()).await?;
        let root = git.folder().to_owned();
        let hosted = Self {
            root,
            git,
            sink,
            caches: Arc::default(),
            places: Places::default(),
            disk_space: disk_space::of,
        };

        files::remove(&hosted.incoming()).await?;
        leftovers::remove_all(&hosted.root).await?;
        for folder in [hosted.incoming(), hosted.hooks()] {
            tokio::fs::create_dir_all(&folder).await.map_err(GitError::io("create", &folder))?;
        }

        let hook = hosted.hook();
        let new = hosted.hooks().join("pre-receive.new");
        tokio::fs::write(&new, PRE_RECEIVE).await.map_err(GitError::io("write", &new))?;
        let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        tokio::fs::set_permissions(&new, executable).await.map_err(GitError::io("change", &new))?;
        tokio::fs::rename(&new, &hook).await.map_err(GitError::io("write", &hook))?;
        Ok(hosted)
    }

    // Repository names cannot begin with a dot, so these directories cannot collide with one.
    fn incoming(&self) -> PathBuf {
        self.root.join(".incoming")
    }

    fn hooks(&self) -> PathBuf {
        self.root.join(".hooks")
    }

    fn hook(&self) -> PathBuf {
        self.hooks().join("pre-receive")
    }

    fn git_dir(&self, name: &RepositoryName) -> PathBuf {
        self.root.join(format!("{name}.git"))
    }

    pub(super) fn cache(&self, name: &RepositoryName) -> Cache {
        let mut caches = self.caches.lock();
        caches.entry(name.clone()).or_insert_with(Cache::new).clone()
    }

    /// Whether a request needs [`Access::Write`], so that the caller can ask for credentials first.
    pub fn is_push(sub_path: &str, query: Option<&str>) -> bool {
        sub_path == "git-receive-pack"
            || (sub_path == "info/refs"
                && query.is_some_and(|query| {
                    query.split('&').any(|pair| pair == "service=git-receive-pack")
                }))
    }

    /// Answers one request of git's smart HTTP protocol (gitprotocol-http(5)). `sub_path` is what
    /// follows the repository in the path: `info/refs`, `git-upload-pack` or `git-receive-pack`.
    /// Errors become responses that git shows to its user.
    pub async fn serve<B>(
        &self,
        name: &RepositoryName,
        sub_path: &str,
        access: Access,
        request: Request<B>,
    ) -> Response<GitBody>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Display + Send,
    {
        let method = match sub_path {
            "info/refs" => Method::GET,
            "git-upload-pack" | "git-receive-pack" => Method::POST,
            _ => {
                return cgi::plain(
                    StatusCode::NOT_FOUND,
                    "this is a git repository; use `git clone`, `git fetch` and `git push`",
                );
            }
        };

        if request.method() != method {
            return cgi::plain(
                StatusCode::METHOD_NOT_ALLOWED,
                format!("`{sub_path}` takes {method} only"),
            );
        }

        let is_push = Self::is_push(sub_path, request.uri().query());
        let client = match access {
            Access::Write { pusher } => pusher,
            Access::Read { .. } if is_push => {
                return cgi::plain(
                    StatusCode::FORBIDDEN,
                    format!(
                        "you may fetch from `{name}`, not push; ask for a token that may deploy"
                    ),
                );
            }
            Access::Read { fetcher } => fetcher,
        };

        match self.answer(name, sub_path, client, is_push, request).await {
            Ok(response) => response,
            Err(error) => {
                tracing::warn!(%error, repository = %name, sub_path, "failed to serve a repository");
                let status = match error {
                    GitError::NoRepository { .. } => StatusCode::NOT_FOUND,
                    GitError::TimedOut { .. }
                    | GitError::Killed { .. }
                    | GitError::State { .. } => StatusCode::SERVICE_UNAVAILABLE,
                    GitError::NoSpace(_) => StatusCode::INSUFFICIENT_STORAGE,
                    _ => StatusCode::INTERNAL_SERVER_ERROR,
                };
                cgi::plain(status, error.to_string())
            }
        }
    }

    async fn answer<B>(
        &self,
        name: &RepositoryName,
        sub_path: &str,
        client: Principal,
        is_push: bool,
        request: Request<B>,
    ) -> Result<Response<GitBody>, GitError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Display + Send,
    {
        let git_dir = self.refresh(name).await?;
        // Take the slot only now, so that requests that wait for a busy repository do not use up
        // the slots of other repositories.
        let Some(place) = self.places.take(&client, is_push) else {
            let kind = if is_push { "pushes" } else { "fetches" };
            let why = format!(
                "{client} has reached its limit of concurrent {kind} on this server; try again when some have ended"
            );
            return Ok(cgi::plain(StatusCode::TOO_MANY_REQUESTS, why));
        };

        let command = self.git.command("answering");
        let command = if is_push {
            command.writing(&git_dir).reading(&self.hook())
        } else {
            command.reading(&git_dir)
        };
        let mut git = command.prepare()?;
        let command = &mut git.command;
        command
            .arg("http-backend")
            .env("GIT_PROJECT_ROOT", &self.root)
            .env("GIT_HTTP_EXPORT_ALL", "1");
        cgi::describe(command, &request, &format!("/{name}.git/{sub_path}"));

        if is_push {
            // Git only allows authenticated users to push, and any name satisfies it. The real
            // principal is passed separately.
            command.env("REMOTE_USER", "pusher");
            // Set the hook path on every request, with the highest precedence. A push that bypassed
            // the hook would never reach the cluster.
            command
                .envs([("GIT_CONFIG_COUNT", "3"), ("GIT_CONFIG_KEY_0", "core.hooksPath")])
                .env("GIT_CONFIG_VALUE_0", self.hooks())
                .env("GIT_CONFIG_KEY_1", "receive.maxInputSize")
                .env("GIT_CONFIG_VALUE_1", self.push_bytes_max()?.to_string())
                .env("GIT_CONFIG_KEY_2", "receive.advertisePushOptions")
                .env("GIT_CONFIG_VALUE_2", "true");
        }

        // A probe pushes nothing, so it needs no session.
        let suspect = self.cache(name).suspect;
        if sub_path != "git-receive-pack" || is_probe(&request) {
            return cgi::call(git, request.into_body(), place, suspect, cgi::TIMEOUTS).await;
        }

        let preamble = Arc::new(Mutex::new(Preamble::default()));
        let followed = Followed::default();
        let session = PushSession {
            git: self.git.clone(),
            git_dir,
            incoming: self.incoming(),
            repository: name.clone(),
            pusher: client,
            origin: cgi::origin_of(&request),
            sink: Arc::clone(&self.sink),
            cache: self.cache(name),
            preamble: Arc::clone(&preamble),
            followed: followed.clone(),
        };
        session.attach(&mut git).await?;
        let body = request.into_body().map_frame(move |frame| {
            preamble.lock().read(frame.data_ref().map_or(&[], |data| &data[..]));
            frame
        });
        let mut response = cgi::call(git, body, place, suspect, cgi::TIMEOUTS).await?;
        response.extensions_mut().insert(followed);
        Ok(response)
    }

    /// The maximum size of a push, given the free disk space. Fails if the disk is full, which git
    /// shows to its user before it sends anything.
    fn push_bytes_max(&self) -> Result<u64, GitError> {
        let space = (self.disk_space)(&self.root)
            .map_err(GitError::io("ask for the space of", &self.root))?;
        let needed = PUSH_BYTES_MIN * PUSH_COPIES;
        if space.available < needed {
            return Err(NoSpace {
                needed: Some(needed),
                available: space.available,
                path: self.root.clone(),
            }
            .into());
        }
        Ok(PUSH_BYTES_MAX.min(space.available / PUSH_COPIES))
    }

    /// Fails unless the disk has room for `copies` copies of the bundles.
    fn check_space(&self, bundles: &[Bundle], copies: u64) -> Result<(), GitError> {
        let size: u64 = bundles.iter().map(|bundle| bundle.size.0).sum();
        let space = (self.disk_space)(&self.root)
            .map_err(GitError::io("ask for the space of", &self.root))?;
        if space.available / copies < size {
            let needed = Some(size.saturating_mul(copies));
            return Err(
                NoSpace { needed, available: space.available, path: self.root.clone() }.into()
            );
        }
        Ok(())
    }

    /// Gives access to a repository's commits as of the cluster's current state. Errors: those of
    /// [`Self::refresh`].
    pub async fn commit_files(&self, name: &RepositoryName) -> Result<CommitFiles, GitError> {
        Ok(CommitFiles {
            git: self.git.clone(),
            git_dir: self.refresh(name).await?,
            name: name.to_string(),
        })
    }

    /// Brings the cache up to date with the cluster's state, and returns its directory, a bare
    /// repository. Missing objects are restored from bundles, and a lost or broken cache is rebuilt
    /// from scratch.
    ///
    /// If no ref has moved, this reads one record, waits for no other request and starts no
    /// process. An update that has begun continues even if the caller is canceled, so that callers
    /// with short timeouts do not restart it again and again.
    ///
    /// Errors: `NoRepository` for a name that the cluster does not know; `State`; `Io`; `Failed`
    /// when the bundles lack objects of the refs.
    pub async fn refresh(&self, name: &RepositoryName) -> Result<PathBuf, GitError> {
        let git_dir = self.git_dir(name);
        let revision = self
            .sink
            .revision(name)
            .await
            .map_err(|error| in_state("reading the revision of", name, &error))?;
        if revision.is_none() && !tokio::fs::try_exists(&git_dir).await.unwrap_or(true) {
            // Return before any state is kept for the name, because clients can ask for arbitrary
            // names.
            return Err(no_repository(name));
        }

        let cache = self.cache(name);
        if is_current(&cache, &git_dir, revision).await {
            return Ok(git_dir);
        }

        let hosted = self.clone();
        let repository = name.clone();
        let task = tokio::spawn(async move { hosted.catch_up(&repository, revision).await });
        task.await.map_err(|error| GitError::State {
            what: format!("updating the cache of `{name}`"),
            detail: error.to_string(),
        })?
    }

    /// The part of [`Self::refresh`] that may take long. `revision` is the one that its caller has
    /// read.
    async fn catch_up(
        &self,
        name: &RepositoryName,
        revision: Option<u64>,
    ) -> Result<PathBuf, GitError> {
        let cache = self.cache(name);
        let git_dir = self.git_dir(name);

        // If git has reported missing objects, the cache is checked. That takes a minute in a large
        // repository, so it happens before we take the turn, and other requests use the existing
        // cache meanwhile. Only one request checks. It clears the flag before it begins, so that
        // damage which is reported during the check causes another one.
        let mut check = None;
        if cache.suspect.load(Ordering::Relaxed)
            && let Ok(right) = cache.checking.try_acquire()
            && cache.suspect.swap(false, Ordering::Relaxed)
        {
            check = Some((self.missing_objects(&git_dir).await, right));
        }

        let Some(_turn) = cache.turn().await else {
            return Err(GitError::TimedOut {
                what: format!("waiting for other changes to `{name}`"),
                after: TURN_TIMEOUT,
            });
        };

        // After a push, many requests find the cache behind and queue for the turn. The first one
        // does the work, and the others find it done.
        if check.is_none() && is_current(&cache, &git_dir, revision).await {
            return Ok(git_dir);
        }

        // Read the state after taking the turn, so that it includes a push that was just accepted.
        // With a state from before, we would move that push's refs back.
        cache.compare();
        // Read the state after taking the lock, so that it includes a push that was just accepted.
        let state = self
            .sink
            .state(name)
            .await
            .map_err(|error| in_state("reading the refs of", name, &error))?;
        let Some(state) = state else {
            // The repository was deleted or never existed. Nothing may be served from an old cache.
            files::remove(&git_dir).await?;
            files::remove(&self.rebuilt(name)).await?;
            return Err(no_repository(name));
        };

        // The check ran while others could change the cache, so what it missed may have arrived
        // since. Now that nothing changes, we look for those objects again before we pay for a
        // rebuild. The revision is recorded last: if a step fails, the cache does not count as
        // current, and the next request tries again.
        let is_broken = match &check {
            Some((missing, _right)) => self.is_broken(&git_dir, missing).await,
            None => false,
        };
        let has_new_packs = self.follow(name, &git_dir, &state).await?;
        self.update_or_rebuild(name, &git_dir, &state, is_broken).await?;
        cache.compared(state.revision);

        // Tidy only now that refs point to the new objects, and do so in the background.
        if has_new_packs {
            let git = self.git.clone();
            let cache = cache.clone();
            let git_dir = git_dir.clone();
            let name = name.clone();
            tokio::spawn(async move { tidy(&git, &cache, &git_dir, &name).await });
        }
        Ok(git_dir)
    }

    async fn update(
        &self,
        name: &RepositoryName,
        git_dir: &Path,
        state: &RepositoryState,
    ) -> Result<(), GitError> {
        self.create(git_dir, &state.default_branch).await?;
        let present: BTreeMap<String, CommitId> =
            local_refs(&self.git, git_dir).await?.into_iter().collect();
        if present == state.refs {
            return Ok(());
        }

        let changed: Vec<(&String, &CommitId)> =
            state.refs.iter().filter(|(name, id)| present.get(*name) != Some(id)).collect();
        let wanted: BTreeSet<&CommitId> = changed.iter().map(|(_, id)| *id).collect();
        if !self.has_all(git_dir, &wanted, &present).await? {
            self.apply_bundles(git_dir, &self.bundles(name).await?).await?;
            if !self.has_all(git_dir, &wanted, &present).await? {
                let detail = "the stored bundles lack objects that the refs point to".to_owned();
                return Err(GitError::Failed {
                    what: "rebuilding a repository".to_owned(),
                    detail,
                });
            }
        }

        // Delete refs first, because an old name may conflict with a new one.
        let gone: String = present
            .keys()
            .filter(|name| !state.refs.contains_key(*name))
            .map(|name| format!("delete {name}\n"))
            .collect();
        let new: String =
            changed.iter().map(|(name, id)| format!("update {name} {id}\n")).collect();

        for commands in [gone, new] {
            if !commands.is_empty() {
                let update = self
                    .git
                    .command("changing refs")
                    .in_repository(git_dir)
                    .args(["update-ref", "--stdin"]);
                update.stdin(commands).run_ok().await?;
            }
        }
        Ok(())
    }

    async fn create(&self, git_dir: &Path, default_branch: &str) -> Result<(), GitError> {
        let head = files::read(&git_dir.join("HEAD")).await.unwrap_or_default();
        if head.trim_end() == format!("ref: refs/heads/{default_branch}") {
            return Ok(());
        }

        self.git.init(git_dir, "not-ready").await?;
        let settings = [
            ("core", "logAllRefUpdates = false"),
            ("http", "getanyfile = false"),
            // The sink decides whether a branch may be deleted or rewound.
            ("receive", "denyDeletes = false"),
            ("receive", "denyNonFastForwards = false"),
            ("receive", "denyDeleteCurrent = ignore"),
            ("receive", "autogc = false"),
            // Refuse objects that could harm a checkout, but accept harmless mistakes in old
            // objects.
            ("receive", "fsckObjects = true"),
            ("receive \"fsck\"", "zeroPaddedFilemode = warn"),
            ("receive \"fsck\"", "missingSpaceBeforeDate = warn"),
            ("receive \"fsck\"", "badTimezone = warn"),
            // A commit can still be built when its branch is gone.
            ("uploadpack", "allowAnySHA1InWant = true"),
            ("uploadpack", "allowFilter = true"),
        ];

        let config =
            settings.map(|(section, setting)| format!("[{section}]\n\t{setting}\n")).concat();
        files::append(&git_dir.join("config"), config).await?;
        // Set `HEAD` last, because it marks the setup as complete.
        let head = self.git.command("naming the default branch").in_repository(git_dir);
        head.args(["symbolic-ref", "HEAD", &format!("refs/heads/{default_branch}")])
            .run_ok()
            .await?;
        Ok(())
    }

    /// Whether all objects reachable from `wanted` are present. Objects reachable from the existing
    /// refs are assumed to be complete.
    async fn has_all(
        &self,
        git_dir: &Path,
        wanted: &BTreeSet<&CommitId>,
        present: &BTreeMap<String, CommitId>,
    ) -> Result<bool, GitError> {
        let wanted = wanted.iter().map(|id| format!("{id}\n"));
        let revisions: String =
            wanted.chain(present.values().map(|id| format!("^{id}\n"))).collect();
        let walk = self.git.command("looking for objects").in_repository(git_dir).args([
            "rev-list",
            "--objects",
            "--quiet",
            "--stdin",
        ]);
        Ok(walk.stdin(revisions).run().await?.success)
    }

    async fn apply_bundles(&self, git_dir: &Path, bundles: &[Bundle]) -> Result<(), GitError> {
        let list_path = git_dir.join(APPLIED);
        let list = files::read(&list_path).await.unwrap_or_default();
        let applied: BTreeSet<String> = list.lines().map(str::to_owned).collect();
        for bundle in bundles.iter().filter(|bundle| !applied.contains(&bundle.digest.hex())) {
            self.apply_bundle(git_dir, None, bundle).await?;
            // The list is not synced. If an entry is lost, its bundle is applied twice, which is
            // harmless.
            files::append(&list_path, format!("{}\n", bundle.digest.hex())).await?;
        }
        Ok(())
    }

    /// Fetches and applies a bundle. Returns the commits that it builds on, which may be in the
    /// repository `lender`.
    async fn apply_bundle(
        &self,
        git_dir: &Path,
        lender: Option<&Path>,
        bundle: &Bundle,
    ) -> Result<Vec<CommitId>, GitError> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let digest = bundle.digest;
        // Use a unique file name, because a rebuild and a merge may apply the same bundle
        // concurrently.
        let path = self.incoming().join(format!(
            "{}-{}",
            digest.hex(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        ));
        let _removed_at_the_end = RemoveFile(path.clone());
        self.sink.bundle(bundle, &path).await.map_err(|detail| GitError::State {
            what: format!("fetching the bundle {}", digest.short()),
            detail: detail.to_string(),
        })?;
        bundle::apply(&self.git, git_dir, lender, &path).await
    }
}

/// Whether a cache exists, has the refs of `revision`, and is not suspected of damage.
async fn is_current(cache: &Cache, git_dir: &Path, revision: Option<u64>) -> bool {
    revision.is_some_and(|revision| cache.has_refs_of(revision))
        && !cache.suspect.load(Ordering::Relaxed)
        && tokio::fs::try_exists(git_dir).await.unwrap_or(false)
}

fn no_repository(name: &RepositoryName) -> GitError {
    GitError::NoRepository {
        url: name.to_string(),
        detail: "this cluster hosts no repository with that name".to_owned(),
    }
}

fn in_state(what: &str, name: &RepositoryName, error: &SinkError) -> GitError {
    GitError::State { what: format!("{what} `{name}`"), detail: error.to_string() }
}

/// Whether the request is the probe that git sends before a large push to check its permission. A
/// probe is one flush packet, `0000` (remote-curl.c).
fn is_probe<B>(request: &Request<B>) -> bool {
    request.headers().get(CONTENT_LENGTH).is_some_and(|length| length.as_bytes() == b"4")
}

//! Tests of mirrors and hosted repositories with the real git on both sides. A loopback server
//! stands in for the server's HTTP API.

#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use futures::future::BoxFuture;
use hyper::{Request, Response, body::Incoming, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tempfile::TempDir;
use tokio::process::Command;

use crate::*;
use swell_git::{Checkout, GitError, GitSettings, Mirrors};
use swell_records::{
    rejection::Rejection,
    repository::{Bundle, BundleRange, CommitId},
};
use swell_values::{
    digest::Digest,
    ids::RepositoryName,
    principal::{Principal, Role},
    units::ByteSize,
};

mod aborted;
mod costs;
mod housekeeping;
mod leftovers;
mod merging;
mod mirrors;
mod rebuilding;
mod servers;

pub(crate) use leftovers::until;

/// A fake cluster, kept in memory.
#[derive(Default)]
struct Cluster {
    repositories: Mutex<BTreeMap<String, RepositoryState>>,
    bundles: Mutex<BTreeMap<Digest, Vec<u8>>>,
    /// The bundles of the repository `shop`, oldest first.
    order: Mutex<Vec<Bundle>>,
    pushes: Mutex<Vec<PushRequest>>,
    /// The bundles that were fetched, in order.
    fetched: Mutex<Vec<Digest>>,
    refuse: Mutex<Option<Rejection>>,
    /// Number of reads of a revision. The next field counts the reads of all refs.
    revisions_read: AtomicUsize,
    refs_read: AtomicUsize,
    /// If set, pushes block, and signal that they are waiting.
    hold: Mutex<Option<Arc<Hold>>>,
    /// If set, the next fetch of a bundle blocks in the same way once its file is written.
    hold_bundle: Mutex<Option<Arc<Hold>>>,
}

#[derive(Default)]
struct Hold {
    waits: tokio::sync::Notify,
    go: tokio::sync::Notify,
}

impl PushSink for Cluster {
    fn hint(&self, rejection: &Rejection) -> String {
        format!("{:?}", rejection.remedies())
    }

    fn store<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, Result<(Digest, ByteSize), SinkError>> {
        Box::pin(async move {
            let bytes = tokio::fs::read(path).await.unwrap();
            let digest = Digest::of(&bytes);
            let size = ByteSize(bytes.len() as u64);
            self.bundles.lock().unwrap().insert(digest, bytes);
            Ok((digest, size))
        })
    }

    fn builders<'a>(
        &'a self,
        _: &'a RepositoryName,
        _: &'a Principal,
    ) -> BoxFuture<'a, Result<crate::Builders, SinkError>> {
        let visible = vec![("shop".parse().unwrap(), "missing.toml".to_owned())];
        Box::pin(async { Ok(crate::Builders { visible, has_hidden: false }) })
    }

    fn push(&self, request: PushRequest) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(async move {
            if let Some(why) = self.refuse.lock().unwrap().clone() {
                return Err(SinkError::Refused(why));
            }
            let hold = self.hold.lock().unwrap().clone();
            if let Some(hold) = hold {
                hold.waits.notify_one();
                hold.go.notified().await;
            }

            let mut repositories = self.repositories.lock().unwrap();
            let state = repositories.get_mut(request.repository.as_str()).unwrap();
            for update in &request.updates {
                if state.refs.get(&update.name) != update.old.as_ref() {
                    return Err(SinkError::failed("move a ref")(format!(
                        "{} has moved: fetch first",
                        update.name
                    )));
                }
            }

            if let Some((digest, size)) = request.bundle {
                let mut order = self.order.lock().unwrap();
                let number = order.last().map_or(0, |last| last.number + 1);
                state.next_bundle = number + 1;
                order.push(Bundle { repository: request.repository.clone(), number, digest, size });
            }

            for update in &request.updates {
                match update.new.clone() {
                    Some(new) => drop(state.refs.insert(update.name.clone(), new)),
                    None => drop(state.refs.remove(&update.name)),
                }
            }

            state.revision += 1;
            self.pushes.lock().unwrap().push(request);
            Ok(())
        })
    }

    fn revision<'a>(
        &'a self,
        repository: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Option<u64>, SinkError>> {
        self.revisions_read.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            Ok(self
                .repositories
                .lock()
                .unwrap()
                .get(repository.as_str())
                .map(|state| state.revision))
        })
    }

    fn state<'a>(
        &'a self,
        repository: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Option<RepositoryState>, SinkError>> {
        self.refs_read.fetch_add(1, Ordering::Relaxed);
        Box::pin(
            async move { Ok(self.repositories.lock().unwrap().get(repository.as_str()).cloned()) },
        )
    }

    fn bundles<'a>(
        &'a self,
        _: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Vec<Bundle>, SinkError>> {
        Box::pin(async move { Ok(self.order.lock().unwrap().clone()) })
    }

    fn bundle<'a>(
        &'a self,
        Bundle { digest: bundle, .. }: &'a Bundle,
        destination: &'a Path,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            self.fetched.lock().unwrap().push(*bundle);
            let bytes = self.bundles.lock().unwrap().get(bundle).cloned();
            let bytes = bytes.ok_or("it is lost").map_err(SinkError::failed("read a bundle"))?;
            tokio::fs::write(destination, bytes)
                .await
                .map_err(SinkError::failed("write a bundle"))?;
            let hold = self.hold_bundle.lock().unwrap().take();
            if let Some(hold) = hold {
                hold.waits.notify_one();
                hold.go.notified().await;
            }
            Ok(())
        })
    }

    fn merge<'a>(
        &'a self,
        repository: &'a RepositoryName,
        replaced: BundleRange,
        path: &'a Path,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            let bytes = tokio::fs::read(path).await.unwrap();
            let digest = Digest::of(&bytes);
            let size = ByteSize(bytes.len() as u64);
            let mut order = self.order.lock().unwrap();
            order.retain(|bundle| !(replaced.first..=replaced.last).contains(&bundle.number));
            order.push(Bundle {
                repository: repository.clone(),
                number: replaced.last,
                digest,
                size,
            });
            order.sort_by_key(|bundle| bundle.number);
            let mut bundles = self.bundles.lock().unwrap();
            bundles.insert(digest, bytes);
            bundles.retain(|digest, _| order.iter().any(|bundle| bundle.digest == *digest));
            Ok(())
        })
    }
}

/// A cluster that hosts `shop` and is served over loopback, with a directory for the users' work
/// trees.
struct World {
    cluster: Arc<Cluster>,
    folder: TempDir,
    hosted: HostedRepositories,
    address: SocketAddr,
    server: tokio::task::JoinHandle<()>,
}

impl Drop for World {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl World {
    async fn new() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(change: impl FnOnce(&mut HostedRepositories)) -> Self {
        let cluster = Arc::new(Cluster::default());
        let shop =
            RepositoryState { default_branch: "main".to_owned(), ..RepositoryState::default() };
        cluster.repositories.lock().unwrap().insert("shop".to_owned(), shop);
        Self::of(cluster, change).await
    }

    async fn of(cluster: Arc<Cluster>, change: impl FnOnce(&mut HostedRepositories)) -> Self {
        let folder = TempDir::new().unwrap();
        let mut hosted = HostedRepositories::open(
            folder.path().join("hosted"),
            Arc::clone(&cluster) as Arc<dyn PushSink>,
        )
        .await
        .unwrap();
        change(&mut hosted);

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let served = hosted.clone();
        let server = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let hosted = served.clone();
                tokio::spawn(async move {
                    let service = service_fn(move |request| answer(hosted.clone(), request));
                    let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
                    server.serve_connection(TokioIo::new(stream), service).await.ok();
                });
            }
        });
        Self { cluster, folder, hosted, address, server }
    }

    /// The read-write URL of a repository, under `/rw/`. Under `/ro/`, pushing is forbidden.
    fn url(&self, name: &str) -> String {
        format!("http://{}/rw/{name}", self.address)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn refs(&self) -> BTreeMap<String, CommitId> {
        self.cluster.repositories.lock().unwrap()["shop"].refs.clone()
    }

    /// A work tree called `name` with one commit on `main` and the remote `swell`.
    async fn work_tree(&self, name: &str) -> PathBuf {
        let path = self.path(name);
        ok(self.folder.path(), &["init", "-q", "-b", "main", name]).await;
        ok(&path, &["remote", "add", "swell", &self.url("shop")]).await;
        commit(&path, "readme", &format!("of {name}")).await;
        path
    }

    /// Mirrors in the directory `name` that may fetch from this server.
    async fn mirrors(&self, name: &str) -> Mirrors {
        let settings = GitSettings { http_roots: vec![self.url("")], ..GitSettings::default() };
        Mirrors::open(self.path(name)).await.unwrap().with_settings(&settings).unwrap()
    }

    fn lose_cache(&self) {
        std::fs::remove_dir_all(self.path("hosted/shop.git")).unwrap();
    }
}

fn ada() -> Principal {
    Principal::new(Role::Developer, "ada")
}

async fn answer(
    hosted: HostedRepositories,
    request: Request<Incoming>,
) -> Result<Response<GitBody>, Infallible> {
    let path = request.uri().path().to_owned();
    let (access, rest) = match path.strip_prefix("/rw/") {
        Some(rest) => (Access::Write { pusher: ada() }, rest),
        None => (Access::Read { fetcher: ada() }, path.strip_prefix("/ro/").unwrap()),
    };
    let (name, sub_path) = rest.split_once('/').unwrap();
    Ok(hosted.serve(&name.parse().unwrap(), sub_path, access, request).await)
}

struct Ended {
    success: bool,
    out: String,
    err: String,
}

async fn git(folder: &Path, args: &[&str]) -> Ended {
    let identity = [
        ("GIT_AUTHOR_NAME", "Ada"),
        ("GIT_AUTHOR_EMAIL", "ada@x"),
        ("GIT_COMMITTER_NAME", "Ada"),
        ("GIT_COMMITTER_EMAIL", "ada@x"),
    ];
    let mut command = Command::new("git");
    command
        .current_dir(folder)
        .args(["-c", "protocol.version=2", "-c", "safe.directory=*"])
        .args(args)
        .envs(identity)
        .env("GIT_CONFIG_GLOBAL", "/dev/null");

    command
        .env("GIT_CONFIG_NOSYSTEM", "1")
        .env("GIT_TERMINAL_PROMPT", "0")
        .env("LC_ALL", "C")
        .env("GIT_COMMITTER_DATE", "1700000000 +0000");

    let output = command.kill_on_drop(true).output();
    let output = tokio::time::timeout(std::time::Duration::from_secs(60), output)
        .await
        .expect("git hangs")
        .unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    Ended { success: output.status.success(), out: text(&output.stdout), err: text(&output.stderr) }
}

async fn ok(folder: &Path, args: &[&str]) -> String {
    let ended = git(folder, args).await;
    assert!(ended.success, "git {args:?}: {}\n{}", ended.out, ended.err);
    ended.out
}

async fn fails(folder: &Path, args: &[&str]) -> String {
    let ended = git(folder, args).await;
    assert!(!ended.success, "git {args:?} should fail: {}\n{}", ended.out, ended.err);
    ended.err
}

async fn commit(folder: &Path, file: &str, text: &str) -> CommitId {
    let path = folder.join(file);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
    ok(folder, &["add", "-A"]).await;
    ok(folder, &["commit", "-q", "-m", &format!("Change {file}\n\nBody")]).await;
    ok(folder, &["rev-parse", "HEAD"]).await.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_push_can_be_cloned() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    // The push is larger than every buffer on its way, and has more objects than git would unpack
    // into loose ones.
    for number in 0..150 {
        std::fs::write(work.join(format!("file-{number}")), format!("{number} ").repeat(5000))
            .unwrap();
    }
    let noise: Vec<u8> =
        (0..3_000_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    std::fs::write(work.join("noise"), noise).unwrap();
    let tip = commit(&work, "more", "text").await;

    let ended = git(&work, &["push", "swell", "main"]).await;
    assert!(ended.success, "{}", ended.err);
    assert!(ended.err.contains("remote: pipeline shop will not build main ("), "{}", ended.err);
    assert_eq!(world.refs(), BTreeMap::from([("refs/heads/main".to_owned(), tip.clone())]));
    let push = world.cluster.pushes.lock().unwrap()[0].clone();
    assert_eq!(push.pusher, ada());
    assert_eq!(push.updates[0].old.clone(), None);
    assert_eq!(push.updates[0].new.clone(), Some(tip.clone()));
    assert_eq!(
        std::fs::read_dir(world.path("hosted/.incoming")).unwrap().count(),
        0,
        "the bundle's file is removed"
    );

    ok(world.folder.path(), &["clone", "-q", &world.url("shop"), "copy"]).await;
    assert_eq!(ok(&world.path("copy"), &["rev-parse", "HEAD"]).await, tip.as_str());
    assert_eq!(
        std::fs::read(world.path("copy/noise")).unwrap(),
        std::fs::read(work.join("noise")).unwrap()
    );
    // A push with nothing new does not reach the cluster.
    ok(&work, &["push", "swell", "main"]).await;
    assert_eq!(world.cluster.pushes.lock().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_push_says_why_and_changes_nothing() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    let before = world.refs();
    commit(&work, "second", "x").await;
    let what = "production is frozen until Monday".to_owned();
    let why = "holidays\nask grace@x to lift it".to_owned();
    *world.cluster.refuse.lock().unwrap() = Some(Rejection::Invalid { what, why });
    let error = fails(&work, &["push", "swell", "main"]).await;
    assert!(error.contains("remote: production is frozen until Monday"), "{error}");
    assert!(error.contains("remote: ask grace@x to lift it"), "{error}");
    assert_eq!(world.refs(), before);
    let listed = ok(&work, &["ls-remote", "swell", "refs/heads/main"]).await;
    assert!(listed.starts_with(before["refs/heads/main"].as_str()), "{listed}");

    *world.cluster.refuse.lock().unwrap() = None;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    for (name, why) in
        [("refs/notes/x", "is not a branch or tag"), ("refs/heads/main/sub", "cannot exist beside")]
    {
        let error = fails(&work, &["push", "swell", &format!("HEAD:{name}")]).await;
        assert!(error.contains(why), "{error}");
    }
    let error =
        fails(&work, &["push", &format!("http://{}/ro/shop", world.address), "HEAD:refs/heads/x"])
            .await;
    assert!(error.contains("403") && error.contains("not push"), "{error}");
    let error = fails(&work, &["push", &world.url("unknown"), "main"]).await;
    assert!(error.contains("not found"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_or_broken_cache_is_rebuilt_from_bundles() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    commit(&work, "second", &"long enough to be worth a delta ".repeat(400)).await;
    ok(&work, &["tag", "-a", "v1", "-m", "first"]).await;
    ok(&work, &["push", "-q", "swell", "main", "v1"]).await;
    world.lose_cache();
    // The next push builds on objects that are only in bundles, and on another branch.
    ok(&work, &["switch", "-q", "-c", "topic"]).await;
    commit(&work, "second", &("x".to_owned() + &"long enough to be worth a delta ".repeat(400)))
        .await;
    ok(&work, &["push", "-q", "swell", "topic"]).await;
    ok(&work, &["push", "-q", "swell", "topic:same-again"]).await;
    assert_eq!(
        world.cluster.bundles.lock().unwrap().len(),
        3,
        "a ref to what is there brings no bundle"
    );

    world.lose_cache();
    ok(world.folder.path(), &["clone", "-q", &world.url("shop"), "copy"]).await;
    ok(&world.path("hosted/shop.git"), &["fsck", "--strict"]).await;
    let listed = ok(&world.path("copy"), &["ls-remote", "origin"]).await;
    for (name, id) in world.refs() {
        assert!(listed.contains(&format!("{id}\t{name}")), "{name} in {listed}");
    }

    // Simulate a disk that lost part of the cache.
    for pack in std::fs::read_dir(world.path("hosted/shop.git/objects/pack")).unwrap() {
        std::fs::remove_file(pack.unwrap().path()).unwrap();
    }
    let tip = commit(&work, "third", "x").await;
    fails(&work, &["push", "-q", "swell", "topic"]).await;
    ok(&work, &["push", "-q", "swell", "topic"]).await;
    assert_eq!(world.refs()["refs/heads/topic"], tip);

    // Git itself can read every bundle.
    let bundles = world.cluster.bundles.lock().unwrap().clone();
    for (digest, bytes) in bundles {
        let path = world.path(&digest.hex());
        std::fs::write(&path, bytes).unwrap();
        ok(&work, &["bundle", "verify", "-q", path.to_str().unwrap()]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_rebuild_goes_on_after_the_last_bundle() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    for file in ["one", "two", "three"] {
        commit(&work, file, file).await;
        ok(&work, &["push", "-q", "swell", "main"]).await;
    }

    world.lose_cache();
    let bundles: Vec<Digest> =
        world.cluster.order.lock().unwrap().iter().map(|bundle| bundle.digest).collect();
    let lost = world.cluster.bundles.lock().unwrap().remove(&bundles[1]).unwrap();
    fails(&work, &["ls-remote", "swell"]).await;
    world.cluster.bundles.lock().unwrap().insert(bundles[1], lost);
    world.cluster.fetched.lock().unwrap().clear();
    ok(&work, &["ls-remote", "swell"]).await;
    assert_eq!(*world.cluster.fetched.lock().unwrap(), bundles[1..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_bundles_have_every_object_that_was_pushed() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    ok(&work, &["switch", "-q", "-c", "gone"]).await;
    let gone = commit(&work, "gone", "x").await;
    ok(&work, &["push", "-q", "swell", "gone"]).await;
    ok(&work, &["push", "-q", "swell", ":gone"]).await;
    let name: RepositoryName = "shop".parse().unwrap();
    assert!(!world.hosted.merge_bundles(&name).await.unwrap(), "they are few");
    // Simulate many small pushes by repeating the last bundle. The repeats add no objects.
    {
        let mut order = world.cluster.order.lock().unwrap();
        let last = order.last().unwrap().clone();
        order.extend((2..70).map(|number| Bundle { number, ..last.clone() }));
    }
    assert!(world.hosted.merge_bundles(&name).await.unwrap());
    assert_eq!(world.cluster.bundles.lock().unwrap().len(), 1);
    assert_eq!(std::fs::read_dir(world.path("hosted/.incoming")).unwrap().count(), 0);
    let tip = commit(&work, "later", "x").await;
    ok(&work, &["push", "-q", "swell", "gone:main"]).await;

    world.lose_cache();
    ok(world.folder.path(), &["clone", "-q", &world.url("shop"), "copy"]).await;
    assert_eq!(ok(&world.path("copy"), &["rev-parse", "HEAD"]).await, tip.as_str());
    ok(&world.path("hosted/shop.git"), &["cat-file", "-e", &format!("{gone}^{{tree}}")]).await;
    let merged = world.path("merged.bundle");
    let digest = world.cluster.order.lock().unwrap()[0].digest;
    std::fs::write(&merged, &world.cluster.bundles.lock().unwrap()[&digest]).unwrap();
    ok(&work, &["bundle", "verify", "-q", merged.to_str().unwrap()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn branches_can_be_rewound_and_deleted() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    commit(&work, "second", "x").await;
    ok(&work, &["push", "-q", "swell", "main", "main:other"]).await;
    ok(&work, &["commit", "-q", "--amend", "-m", "Another"]).await;
    fails(&work, &["push", "-q", "swell", "main"]).await;
    ok(&work, &["push", "-q", "--force", "swell", "main"]).await;

    let tip: CommitId = ok(&work, &["rev-parse", "HEAD"]).await.parse().unwrap();
    assert_eq!(world.refs()["refs/heads/main"], tip);
    ok(&work, &["push", "-q", "swell", ":other"]).await;
    assert_eq!(world.refs().keys().collect::<Vec<_>>(), ["refs/heads/main"]);

    // The conflicting name is free now, even if the cache does not know that yet.
    world.lose_cache();
    ok(&work, &["push", "-q", "swell", "main:other/below"]).await;
    ok(&work, &["push", "-q", "swell", ":main"]).await;
    assert_eq!(world.refs().keys().collect::<Vec<_>>(), ["refs/heads/other/below"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_pushes_have_exactly_one_winner() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    let mut tips = Vec::new();
    for number in 0..4 {
        let name = format!("copy-{number}");
        ok(world.folder.path(), &["clone", "-q", "-o", "swell", &world.url("shop"), &name]).await;
        tips.push(commit(&world.path(&name), "mine", &name).await);
    }

    let paths: Vec<PathBuf> = (0..4).map(|number| world.path(&format!("copy-{number}"))).collect();
    let ended =
        futures::future::join_all(paths.iter().map(|path| git(path, &["push", "swell", "main"])))
            .await;
    let winners: Vec<usize> = (0..4).filter(|&number| ended[number].success).collect();
    assert_eq!(winners.len(), 1, "{:?}", ended.iter().map(|e| &e.err).collect::<Vec<_>>());
    assert_eq!(world.refs()["refs/heads/main"], tips[winners[0]]);
    let listed = ok(&work, &["ls-remote", "swell", "refs/heads/main"]).await;
    assert!(listed.starts_with(tips[winners[0]].as_str()));
}

/// The refs of the one mirror in `folder`.
async fn mirrored(folder: &Path) -> Vec<String> {
    let mut paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let git_dir =
        paths.find(|path| path.extension().is_some_and(|extension| extension == "git")).unwrap();
    ok(&git_dir, &["for-each-ref", "--format=%(refname)"])
        .await
        .lines()
        .map(str::to_owned)
        .collect()
}

/// Empties the loose objects whose ids begin with `object`, as a power failure does to unsynced
/// ones. Returns their number.
fn empty_loose_objects(git_dir: &Path, object: &str) -> usize {
    use std::os::unix::fs::PermissionsExt as _;
    let below =
        |folder: &Path| std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut emptied = 0;
    for folder in
        below(&git_dir.join("objects")).filter(|folder| folder.file_name().unwrap().len() == 2)
    {
        for path in below(&folder) {
            let name =
                [&folder, &path].map(|path| path.file_name().unwrap().to_str().unwrap()).concat();
            if name.starts_with(object) {
                std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
                std::fs::write(&path, "").unwrap();
                emptied += 1;
            }
        }
    }
    emptied
}

/// Turns the packs of a repository into loose objects.
async fn unpack(git_dir: &Path) {
    for entry in std::fs::read_dir(git_dir.join("objects/pack")).unwrap() {
        let path = entry.unwrap().path();
        let moved = git_dir.join(path.file_name().unwrap());
        std::fs::rename(&path, &moved).unwrap();
        if moved.extension().is_some_and(|extension| extension == "pack") {
            let script = format!(
                "git --git-dir . unpack-objects -q < '{}' && chown -R --reference=. objects",
                moved.display()
            );
            let status = Command::new("sh")
                .args(["-c", &script])
                .current_dir(git_dir)
                .status()
                .await
                .unwrap();
            assert!(status.success());
        }
    }
}

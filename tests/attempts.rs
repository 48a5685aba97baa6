//! Black-box tests of build attempts, with real repositories, shims, containers and kills. The
//! tests need root.

#![allow(clippy::unwrap_used, missing_docs)]

use std::{
    fs,
    io::Write,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Arc, LazyLock, Mutex},
    time::{Duration, Instant},
};

use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use swell_artifacts::{
    log::read_log,
    manifest::Manifest,
    store::{ByteStream, ContentStore, Embedded, EmbeddedOptions},
};
use swell_git::{GitSettings, Mirrors};
use swell_records::{
    build::{
        AttemptEnd, Build, BuildAction, BuildFailure, BuildState, Cause, LossReason, Phase,
        Resources,
        cache::{CacheCall, Offer},
    },
    cluster::clock::MonotonicTime,
    command::{self, Action},
    fleet::FleetAction,
    pipeline::{OpenLogins, PipelineAction, Retention, Source},
    rejection::{Rejection, RuleError},
    release::Artifact,
    tables::{MemoryTables, ReadTables, key},
};
use swell_rules::apply::apply;
use swell_runner::{
    AttemptJob, Attempts, AttemptsOptions, FETCH_TIMEOUT, GitSource,
    cluster::{Cluster, ClusterError},
};
use swell_sandbox::{
    isolation::{self, Level},
    runtime::ShimRuntime,
};
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    ids::BuildId,
    principal::Principal,
    secret::AttemptSecrets,
    subject::Subject,
    units::{ByteSize, Millis, Timestamp},
};
use swell_wire::{
    build::{
        assignment::AttemptKey,
        caps::{BuildCaps, BuildLimits},
        images::{ImageRequest, ImageStatus, MissingImage},
        messages::LogChunk,
        report::{AttemptReport, UploadKind},
    },
    interfaces::{LogSource, Proposal, ProposeError},
};
use tokio::sync::watch;

const SWELL: &str = env!("CARGO_BIN_EXE_swell");
const WAIT_MAX: Duration = Duration::from_secs(120);
const GOOD: &str = "[build]\nrun = \"make\"\nmemory = \"256MiB\"\n[test]\nrun = \"make check\"\n[package]\nrun = \"make install prefix=$OUT\"\n";
const MAKEFILE: &str = "all:\n\t@echo built $$SWELL_PIPELINE >> built; echo compiling\ncheck:\n\t@test -f built; echo café; echo warned >&2\n\
    install:\n\t@mkdir -p $(prefix)/bin; cp built $(prefix)/bin/app; chmod +x $(prefix)/bin/app; date -d @$$SOURCE_DATE_EPOCH > $(prefix)/when\n";

const CAPS: BuildCaps = BuildCaps {
    total: Resources { cpu_millis: 8000, memory: ByteSize(8 << 30) },
    each: BuildLimits {
        resources: Resources { cpu_millis: 2000, memory: ByteSize(3 << 30) },
        disk: ByteSize(1 << 30),
        timeout: Millis::from_secs(3600),
    },
    inodes: 128_000,
    pids: 500,
    caches: ByteSize(1 << 30),
    image_disk: ByteSize(0),
};

/// Cluster state that survives the process. Every applied command is stored as one line of a file.
struct State {
    tables: Mutex<(MemoryTables, u64)>,
    file: PathBuf,
    /// The number of reports that fail with "no leader" before one is accepted.
    deaf_for: Mutex<u32>,
}

impl State {
    fn open(root: &Path) -> Arc<Self> {
        let file = root.join("commands");
        let state =
            Self { tables: Mutex::new((MemoryTables::new(), 0)), file, deaf_for: Mutex::new(0) };
        for line in fs::read_to_string(&state.file).unwrap_or_default().lines() {
            let command: command::Command =
                rmp_serde::from_slice(&hex::decode(line).unwrap()).unwrap();
            state.apply(&command).unwrap();
        }
        Arc::new(state)
    }

    fn apply(&self, command: &command::Command) -> Result<command::Outcome, ProposeError> {
        let mut tables = self.tables.lock().unwrap();
        let mut next = tables.0.clone();
        let index = tables.1 + 1;
        match apply(&mut next, EventSeq { index, ordinal: 0 }, command) {
            Ok(applied) => {
                *tables = (next, index);
                Ok(applied.outcome)
            }
            Err(RuleError::Rejected(rejection)) => Err(rejection.into()),
            Err(RuleError::Tables(error)) => panic!("{error}"),
        }
    }

    fn say(&self, action: impl Into<Action>) -> Result<command::Outcome, ProposeError> {
        self.propose_now(Proposal::new(action, Principal::system("test")))
    }

    fn propose_now(&self, proposal: Proposal) -> Result<command::Outcome, ProposeError> {
        let Proposal { action, principal, idempotency_key, fingerprint, epoch, if_revision } =
            proposal;
        let at = Timestamp(self.tables.lock().unwrap().1 * 1000);
        let monotonic = MonotonicTime { run: 1, elapsed: Millis(at.0) };
        let command = command::Command {
            action,
            principal,
            at,
            monotonic,
            idempotency_key,
            fingerprint,
            epoch,
            if_revision,
        };

        let outcome = self.apply(&command)?;
        let mut file = fs::OpenOptions::new().create(true).append(true).open(&self.file).unwrap();
        let line = hex::encode(rmp_serde::to_vec_named(&command).unwrap()) + "\n";
        file.write_all(line.as_bytes()).unwrap();
        Ok(outcome)
    }

    fn build(&self, id: BuildId) -> Build {
        self.tables.lock().unwrap().0.get(&key(id.0)).unwrap().unwrap()
    }

    fn artifact(&self, build: &Build) -> Artifact {
        self.tables
            .lock()
            .unwrap()
            .0
            .get(&key(build.artifact.unwrap().hex().as_str()))
            .unwrap()
            .unwrap()
    }
}

/// A fake server that gives direct access to the state and the content store, without a network.
struct Server {
    state: Arc<State>,
    content: Arc<Embedded>,
}

impl Cluster for Server {
    fn report(
        &self,
        attempt: AttemptKey,
        report: AttemptReport,
    ) -> BoxFuture<'_, Result<(), ClusterError>> {
        async move {
            let mut deaf_for = self.state.deaf_for.lock().unwrap();
            if *deaf_for > 0 {
                *deaf_for -= 1;
                return Err(ClusterError::Unavailable("no leader".into()));
            }
            match self.state.say(report.into_action(attempt).unwrap()) {
                Ok(_) => Ok(()),
                Err(ProposeError::Rejected(Rejection::StaleAttempt(..))) => {
                    Err(ClusterError::Fenced)
                }
                Err(error) => Err(ClusterError::Refused(error.to_string())),
            }
        }
        .boxed()
    }

    fn logins(&self, _: AttemptKey) -> BoxFuture<'_, Result<OpenLogins, ClusterError>> {
        async { Ok(Vec::new()) }.boxed()
    }

    fn secrets(
        &self,
        _: AttemptKey,
        names: Vec<String>,
    ) -> BoxFuture<'_, Result<AttemptSecrets, ClusterError>> {
        std::future::ready(output::secrets(names)).boxed()
    }

    fn images(
        &self,
        _: AttemptKey,
        request: ImageRequest,
    ) -> BoxFuture<'_, Result<Vec<ImageStatus>, ClusterError>> {
        let missing = |name| MissingImage { name, why: "none".into(), remedy: "none".into() };
        let statuses = request.names.into_iter().map(missing).map(ImageStatus::Missing).collect();
        std::future::ready(Ok(statuses)).boxed()
    }

    fn layer(
        &self,
        _: AttemptKey,
        _: Digest,
        _: Digest,
        _: u64,
    ) -> BoxFuture<'_, Result<ByteStream, ClusterError>> {
        unreachable!("it has no images")
    }

    fn claim_image(
        &self,
        _: AttemptKey,
        _: swell_wire::build::report::ImageClaim,
    ) -> BoxFuture<'_, Result<Vec<Digest>, ClusterError>> {
        unreachable!("it builds no images")
    }

    /// Offers no caches, so the runner makes no other cache call.
    fn caches(
        &self,
        _: AttemptKey,
        _: CacheCall,
        _: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, ClusterError>> {
        async { Ok(rmp_serde::to_vec_named(&Offer::default()).unwrap()) }.boxed()
    }

    fn upload_offset(
        &self,
        _: AttemptKey,
        _: UploadKind,
        digest: Digest,
    ) -> BoxFuture<'_, Option<u64>> {
        self.content.upload_offset(digest.hex().parse().unwrap()).map(Result::ok).boxed()
    }

    /// Interrupts each upload of an artifact after its first byte, so that the runner must resume
    /// it.
    fn upload(
        &self,
        _: AttemptKey,
        kind: UploadKind,
        digest: Digest,
        offset: u64,
        mut content: ByteStream,
    ) -> BoxFuture<'_, Result<(), ClusterError>> {
        Box::pin(async move {
            if matches!(kind, UploadKind::Artifact) && offset == 0 {
                let first = content.try_next().await.unwrap().unwrap().slice(..1);
                content =
                    Box::pin(futures::stream::iter([Ok(first), Err(std::io::Error::other("cut"))]));
            }
            match self
                .content
                .put_resumable(digest.hex().parse().unwrap(), offset, content, digest)
                .await
            {
                Ok(_) => Ok(()),
                Err(error) if error.retryable() => {
                    Err(ClusterError::Unavailable(error.to_string()))
                }
                Err(error) => Err(ClusterError::Refused(error.to_string())),
            }
        })
    }
}

fn git(dir: &Path, args: &[&str]) -> String {
    let output = Command::new("git")
        .args(["-c", "user.name=t", "-c", "user.email=t@t", "-c", "init.defaultBranch=main"])
        .arg("-C")
        .arg(dir)
        .args(args)
        .env("GIT_AUTHOR_DATE", "1700000000 +0000")
        .env("GIT_COMMITTER_DATE", "1700000000 +0000")
        .output()
        .unwrap();
    assert!(output.status.success(), "git {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// A repository, a runner and cluster state in one directory, which is removed at the end.
struct Place {
    root: PathBuf,
    _owned: Option<tempfile::TempDir>,
    state: Arc<State>,
    content: Arc<Embedded>,
    attempts: Attempts,
}

impl Place {
    async fn new(file: &str) -> Self {
        let owned = tempfile::tempdir().unwrap();
        let root = owned.path().to_owned();
        let repository = root.join("repository");
        fs::create_dir(&repository).unwrap();
        git(&repository, &["init", "--quiet"]);
        fs::write(repository.join("swell.toml"), file).unwrap();
        fs::write(repository.join("Makefile"), MAKEFILE).unwrap();
        git(&repository, &["add", "."]);
        git(&repository, &["commit", "--quiet", "-m", "one"]);

        let mut place = Self::open(&root, isolation_level()).await;
        place._owned = Some(owned);
        place
            .state
            .say(PipelineAction::Create {
                name: "shop".parse().unwrap(),
                source: Source::Remote(repository.to_string_lossy().into_owned()),
                file: "swell.toml".into(),
                concurrency: 4,
                supersede: false,
                retention: Retention::default(),
                team: None,
            })
            .unwrap();

        let resources = Resources { cpu_millis: 8000, memory: ByteSize(8 << 30) };
        place
            .state
            .say(FleetAction::RegisterRunner {
                name: "r1".parse().unwrap(),
                info: resources.into(),
            })
            .unwrap();
        place
    }

    /// Opens the directory as a starting runner does.
    async fn open(root: &Path, isolation: Level) -> Self {
        Self::open_with(root, isolation, FETCH_TIMEOUT).await
    }

    async fn open_with(root: &Path, isolation: Level, fetch_timeout: Duration) -> Self {
        let state = State::open(root);
        let content = Arc::new(
            Embedded::open(root.join("content"), EmbeddedOptions::default()).await.unwrap(),
        );
        let sources = GitSettings {
            local_roots: vec![root.join("repository").display().to_string()],
            ..GitSettings::default()
        };
        let mirrors =
            Mirrors::open(root.join("mirrors")).await.unwrap().with_settings(&sources).unwrap();

        let options = AttemptsOptions {
            data_dir: root.join("runner"),
            shim: ShimRuntime::with_executable(SWELL),
            isolation,
            allow_unisolated: true,
            caps: CAPS,
            network: Default::default(),
            fetch_timeout,
        };

        let attempts = Attempts::open(
            options,
            mirrors,
            Arc::new(Server { state: state.clone(), content: content.clone() }),
        )
        .await
        .unwrap();
        Self { root: root.to_owned(), _owned: None, state, content, attempts }
    }

    fn head(&self) -> String {
        git(&self.root.join("repository"), &["rev-parse", "HEAD"])
    }

    /// Queues a build of `commit` and assigns it.
    fn assign(&self, commit: &str) -> BuildId {
        let request = BuildAction::Request {
            pipeline: "shop".parse().unwrap(),
            commit: commit.parse().unwrap(),
            git_ref: "refs/heads/main".into(),
            cause: Cause::Manual,
            again: true,
            no_cache: false,
            resources: Resources::asked_by(&Default::default()),
        };
        let Subject::Build(build) = self.state.say(request).unwrap().subject else {
            panic!("no build")
        };
        self.state.say(BuildAction::Assign { build, runner: "r1".parse().unwrap() }).unwrap();
        build
    }

    fn job(&self, build: BuildId) -> AttemptJob {
        let build = self.state.build(build);
        let attempt = build.attempts.last().unwrap().number;
        let url = self.root.join("repository").to_string_lossy().into_owned();
        AttemptJob {
            build,
            attempt,
            access: Default::default(),
            allowed_sources: Default::default(),
            package_hosts: Default::default(),
            file: "swell.toml".into(),
            source: GitSource { url, token: None },
        }
    }

    async fn run_to_end(&self, build: BuildId) -> Build {
        let (_stop, stopped) = watch::channel(false);
        tokio::time::timeout(WAIT_MAX, self.attempts.run(self.job(build), stopped)).await.unwrap();
        self.state.build(build)
    }

    /// Builds the head commit once, and waits until the build has ended.
    async fn build(&self) -> Build {
        self.run_to_end(self.assign(&self.head())).await
    }

    async fn log(&self, build: &Build) -> Vec<LogChunk> {
        let digest = build.attempts.last().unwrap().log.expect("a log");
        read_log(self.content.clone(), digest, 0, None).await.unwrap().try_collect().await.unwrap()
    }

    async fn log_text(&self, build: &Build) -> String {
        self.log(build).await.into_iter().map(|chunk| chunk.text).collect()
    }

    /// Discards the attempts on disk, and checks that nothing of them remains.
    async fn close(self) {
        for (build, attempt) in self.attempts.on_disk() {
            self.attempts.discard(build, attempt).await;
        }
        self.assert_nothing_left();
        eventually("its loop devices are free", || self.loop_devices() == 0).await;
    }

    fn loop_devices(&self) -> usize {
        let devices = fs::read_dir("/sys/block").into_iter().flatten().flatten();
        let files = devices
            .filter_map(|device| fs::read_to_string(device.path().join("loop/backing_file")).ok());
        files.filter(|file| file.contains(self.root.file_name().unwrap().to_str().unwrap())).count()
    }

    fn assert_nothing_left(&self) {
        assert_eq!(self.attempts.on_disk(), []);
        assert_eq!(fs::read_dir(self.root.join("runner/attempts")).unwrap().count(), 0);
        let root = self.root.to_str().unwrap();
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(root), "mounts left: {mounts}");
        assert_eq!(processes_of(root), [] as [String; 0], "processes left");

        let attempts = self.root.join("runner/attempts").canonicalize().unwrap();
        let tag = swell_values::digest::Digest::of(attempts.as_os_str().as_encoded_bytes()).hex()
            [..8]
            .to_owned();
        for controller in fs::read_dir("/sys/fs/cgroup").unwrap().flatten() {
            let groups = fs::read_dir(controller.path().join("groundswell/builds"))
                .into_iter()
                .flatten()
                .flatten();
            let ours: Vec<_> = groups
                .map(|entry| entry.file_name())
                .filter(|name| name.to_string_lossy().starts_with(&tag))
                .collect();
            assert!(ours.is_empty(), "control groups left: {ours:?}");
        }
    }
}

/// Unmounts the volumes, so that a failed test leaves none mounted.
impl Drop for Place {
    fn drop(&mut self) {
        let attempts =
            self._owned.iter().flat_map(|root| fs::read_dir(root.path().join("runner/attempts")));
        for attempt in attempts.flatten().flatten() {
            umount2(&attempt.path().join("disk"), MntFlags::MNT_DETACH).ok();
        }
    }
}

/// Live processes whose command line or working directory contains `root`.
fn processes_of(root: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        let line =
            String::from_utf8_lossy(&fs::read(entry.path().join("cmdline")).unwrap_or_default())
                .replace('\0', " ");
        let cwd = fs::read_link(entry.path().join("cwd")).unwrap_or_default();
        if pid != std::process::id() && (line.contains(root) || cwd.starts_with(root)) {
            found.push(format!("{pid} {line}"));
        }
    }
    found
}

async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < WAIT_MAX, "never happened: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Probes the isolation level only once, because concurrent probes would interfere with each other.
fn isolation_level() -> Level {
    static LEVEL: LazyLock<Level> = LazyLock::new(|| isolation::probe().level);
    LEVEL.clone()
}

/// Fails unless this machine can create containers.
fn require_isolation() {
    if let Level::None { why } = isolation_level() {
        panic!("this test needs containers, which this machine does not allow: {why}");
    }
}

#[path = "attempts/abuse.rs"]
mod abuse;
#[path = "attempts/crashes.rs"]
mod crashes;
#[path = "attempts/limits.rs"]
mod limits;
#[path = "attempts/outcomes.rs"]
mod outcomes;
#[path = "attempts/output.rs"]
mod output;
#[path = "attempts/sources.rs"]
mod sources;

fn failure(build: &Build) -> BuildFailure {
    match build.attempts.last().unwrap().end.clone() {
        Some(AttemptEnd::Failed(failure) | AttemptEnd::TimedOut(failure)) => failure,
        other => panic!("it ended otherwise: {other:?}"),
    }
}

/// A file system that stays mounted until drop. Its directory cannot be removed in the meantime.
struct Mounted(PathBuf);

impl Mounted {
    fn at(folder: PathBuf) -> Self {
        fs::create_dir_all(&folder).unwrap();
        mount(Some("tmpfs"), &folder, Some("tmpfs"), MsFlags::empty(), Some("size=1m")).unwrap();
        Self(folder)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).unwrap();
    }
}

#[tokio::test]
async fn leftover_that_cannot_be_removed_does_not_keep_runner_from_starting() {
    require_isolation();
    let place = Place::new(GOOD).await;
    let leftover = place.root.join("runner/attempts/.removed-b9-1");
    // Mounts under another name first, because the runner that has just started may still be
    // removing leftovers.
    let mut mounted = Mounted::at(place.root.join("new/busy"));
    fs::rename(place.root.join("new"), &leftover).unwrap();
    mounted.0 = leftover.join("busy");

    let next = Place::open(&place.root, Level::Full).await;
    assert_eq!(next.build().await.state, BuildState::ReadyToDeploy);
    assert!(leftover.exists());
    drop(mounted);

    let last = Place::open(&place.root, Level::Full).await;
    eventually("the leftover is removed", || !leftover.exists()).await;
    last.close().await;
}

#[tokio::test]
async fn builds_go_on_while_no_server_leads() {
    require_isolation();
    let place = Place::new(GOOD).await;
    *place.state.deaf_for.lock().unwrap() = 5;
    let build = place.build().await;
    assert_eq!(build.state, BuildState::ReadyToDeploy, "{:?}", build.attempts);
    place.close().await;
}

#[tokio::test]
async fn without_isolation_it_is_said_loudly() {
    let place = Place::new(GOOD).await;
    let bare = Place::open(&place.root, Level::None { why: "it is forbidden here".into() }).await;
    let build = bare.build().await;
    assert_eq!(build.state, BuildState::ReadyToDeploy, "{:?}", build.attempts);
    assert_eq!(build.attempts[0].unisolated.as_deref(), Some("it is forbidden here"));
    assert!(bare.log_text(&build).await.contains("NOT ISOLATED: it is forbidden here"));
    bare.close().await;
}

/// The number of times that `[build]` ran, counted from the lines that it left in the artifact.
fn times_built(place: &Place, build: BuildId) -> usize {
    let kept =
        fs::read_to_string(place.root.join(format!("runner/attempts/{build}-1/disk/out/bin/app")))
            .unwrap();
    kept.lines().count()
}

/// The child process of the tests that kill a runner. It acts as a server that runs the attempt
/// in the given directory.
#[tokio::test]
#[ignore = "is started by the tests that kill a runner"]
async fn child() {
    let root = std::env::var_os("ATTEMPTS_TEST_ROOT").unwrap();
    let place = Place::open(Path::new(&root), Level::Full).await;
    place.run_to_end(BuildId(std::env::var("ATTEMPTS_TEST_BUILD").unwrap().parse().unwrap())).await;
}

fn child_command(place: &Place, build: BuildId, crash_at: Option<&str>) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "child", "--ignored", "--test-threads=1"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command.env("ATTEMPTS_TEST_ROOT", &place.root).env("ATTEMPTS_TEST_BUILD", build.0.to_string());
    match crash_at {
        Some(point) => command.env("SWELL_CRASH_AT", point),
        None => command.env_remove("SWELL_CRASH_AT"),
    };
    command
}

//! `swell server`: wires state, content store, actors and the API together.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail};
use swell_actors::LocalRunner;
use swell_artifacts::store::{ContentStore, Embedded, EmbeddedOptions, scrubbing::scrub_next};
use swell_git::Mirrors;
use swell_http::Api;
use swell_model::{
    archive::decide::ArchiveSettings,
    build::Resources,
    digest::Digest,
    ids::RunnerName,
    interfaces::{ArtifactRecords, LogSource, Proposer, SessionSink},
    principal::Role,
    release::Artifact,
    tables::{ReadTables as _, TablesError, key},
    units::ByteSize,
};
use swell_raft::Node;
use swell_repositories::{Commits, HostedRepositories, RaftPushSink};
use swell_runner::{Attempts, AttemptsOptions};
use swell_sandbox::{isolation, runtime::ShimRuntime};
use swell_security::running_server;
use swell_system::memory::memory_bytes;
use tokio_util::sync::CancellationToken;

use super::{bind, local_tokens, misconfigured, open_files_max, private_folder};

/// How often the content store is swept of leftovers of deletions.
const SWEEP_EVERY: Duration = Duration::from_secs(600);
/// Bytes that are checked against their digests with each sweep: a terabyte a month.
const SCRUBBED_PER_SWEEP: u64 = 256 << 20;

/// How often mirrors that nobody uses are removed.
const REMOVE_MIRRORS_EVERY: Duration = Duration::from_secs(3600);

/// The memory of a machine that does not tell, in bytes.
const MEMORY_UNKNOWN: u64 = 4 << 30;

/// Open files besides the API's connections: databases, builds, connections to others.
const OTHER_FILES: u64 = 1536;

/// Options of a server.
#[derive(Debug, Clone)]
pub struct Options {
    /// Folder for all data.
    pub data: PathBuf,
    /// Address of the API.
    pub listen: SocketAddr,
    /// Raft node id.
    pub id: u64,
    /// Options of the runner beside this server, if it runs builds.
    pub runner: Option<RunnerOptions>,
}

/// Options of the runner that a server starts beside itself.
#[derive(Debug, Clone)]
pub struct RunnerOptions {
    pub name: RunnerName,
    /// Capacity offered to builds.
    pub resources: Resources,
    /// Run builds as plain processes where this machine forbids namespaces; only for `swell dev`.
    pub allow_unisolated: bool,
}

/// Runs a server until `stop`.
pub async fn run(options: Options, stop: CancellationToken) -> Result<()> {
    let descriptors = usize::try_from(open_files_max().saturating_sub(OTHER_FILES)).unwrap_or(usize::MAX);
    let limits = swell_http::Limits::default().within(swell_http::Machine { descriptors, memory: memory() });
    let agents_max = limits.agents;
    private_folder(&options.data)?;
    let listener = bind(options.listen, "--listen")?;
    let _announced = running_server::announce(&options.data, listener.local_addr()?)
        .with_context(|| format!("failed to write the server's address to {}", options.data.display()))?;
    let folder = |name: &str| options.data.join(name);
    let node = Node::start(swell_raft::Options::new(&options.data, options.id)).await?;
    local_tokens::keep(&node, &options.data, Role::Admin, "admin", &stop).await?;
    tokio::spawn(local_tokens::warn_of_expiry(node.clone(), stop.clone()));
    let store = Embedded::open(folder("content"), EmbeddedOptions::default()).await?;
    tokio::spawn(maintain_content_store(store.clone(), stop.clone()));
    let content: Arc<dyn ContentStore> = Arc::new(store);
    let proposer: Arc<dyn Proposer> = Arc::new(node.clone());
    let push_sink = RaftPushSink { node: node.clone(), proposer: Arc::clone(&proposer), content: Arc::clone(&content) };
    let repositories = HostedRepositories::open(folder("repositories"), Arc::new(push_sink)).await?;
    let mirrors = Mirrors::open(folder("mirrors")).await?;
    tokio::spawn(remove_unused_mirrors(mirrors.clone(), stop.clone()));
    let runner = match &options.runner {
        Some(runner) => Some(local_runner(runner, &options, &content, &mirrors, &node).await?),
        None => None,
    };
    let logs: Arc<dyn LogSource> = match &runner {
        Some(runner) => Arc::new(runner.attempts.clone()),
        None => Arc::new(NoLogs),
    };
    let mut tree = swell_actors::start(swell_actors::Options {
        node: node.clone(),
        server: options.id,
        gateways_file: folder("gateways"),
        content: Arc::clone(&content),
        repositories: repositories.clone(),
        mirrors: mirrors.clone(),
        archive: ArchiveSettings::default(),
        runner,
    })
    .await?;
    let sessions: Arc<dyn SessionSink> = Arc::new(tree.sessions());
    let api = Api {
        node: node.clone(),
        proposer,
        content,
        sessions,
        logs,
        git: Some(repositories),
        commits: Commits::new(node.clone(), Some(mirrors)),
        options: swell_http::Options { limits, agent_threads: tree.agent_threads(), ..swell_http::Options::default() },
    };
    tracing::info!(address = %listener.local_addr()?, data = %options.data.display(), agents_max, "server is ready");
    let ended = tokio::select! {
        () = swell_http::serve(listener, api, stop.cancelled_owned()) => Ok(()),
        () = tree.failed() => bail!("the root actor failed, so no build or rollout would make progress; restart the server"),
        why = node.stopped() => Err(anyhow!("this server has stopped: {why}")),
    };
    tree.stop().await;
    let closed = node.shutdown().await;
    // The reason of the stop comes before errors that follow from it.
    ended?;
    Ok(closed?)
}

/// Sweeps what deletions left in the content store, and looks for damage, until `stop`.
async fn maintain_content_store(store: Embedded, stop: CancellationToken) {
    let mut scrubbed = None;
    while stop.run_until_cancelled(tokio::time::sleep(SWEEP_EVERY)).await.is_some() {
        if let Err(error) = store.sweep().await {
            tracing::warn!(%error, "failed to sweep the content store");
        }
        scrubbed = scrub_next(&store, scrubbed, SCRUBBED_PER_SWEEP).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to list the content store, checking it from its beginning");
            None
        });
    }
}

/// Removes mirrors that nobody uses until `stop`.
async fn remove_unused_mirrors(mirrors: Mirrors, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(REMOVE_MIRRORS_EVERY)).await.is_some() {
        match mirrors.remove_unused().await {
            Ok(0) => {}
            Ok(removed) => tracing::info!(removed, "removed unused mirrors of repositories"),
            Err(error) => tracing::warn!(%error, "failed to remove unused mirrors"),
        }
    }
}

async fn local_runner(
    runner: &RunnerOptions,
    options: &Options,
    content: &Arc<dyn ContentStore>,
    mirrors: &Mirrors,
    node: &Node,
) -> Result<LocalRunner> {
    let report = tokio::task::spawn_blocking(isolation::probe).await?;
    if let isolation::Level::None { why } = &report.level {
        if !runner.allow_unisolated {
            let fixes: Vec<&str> =
                report.checks.iter().filter(|check| check.required).filter_map(|check| check.fix.as_deref()).collect();
            let fixes = fixes.join("; ");
            let error = anyhow!("builds cannot be isolated on this machine ({why}): {fixes}; `swell doctor` shows every check");
            return Err(misconfigured(error));
        }
        tracing::warn!(
            why,
            "BUILDS ARE NOT ISOLATED: they run as plain processes of this user and can read and change what it can"
        );
    }
    let attempts = AttemptsOptions {
        data_dir: options.data.join("runner"),
        runner: runner.name.clone(),
        shim: ShimRuntime::default(),
        isolation: report.level,
        allow_unisolated: runner.allow_unisolated,
    };
    let (proposer, artifacts) = (Arc::new(node.clone()), Arc::new(ArtifactsOf(node.clone())));
    let attempts = Attempts::open(attempts, Arc::clone(content), mirrors.clone(), proposer, artifacts).await?;
    Ok(LocalRunner {
        name: runner.name.clone(),
        resources: runner.resources,
        attempts,
        threads: tokio::runtime::Handle::current(),
    })
}

/// The default capacity for builds: all CPUs, and three quarters of the memory.
pub fn default_capacity() -> Resources {
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get) as u32;
    Resources { cpu_millis: cpus * 1000, memory: ByteSize(memory() / 4 * 3) }
}

/// The memory of this machine, in bytes.
fn memory() -> u64 {
    memory_bytes().unwrap_or(MEMORY_UNKNOWN)
}

/// The artifacts in a server's state.
struct ArtifactsOf(Node);

impl ArtifactRecords for ArtifactsOf {
    fn manifest(&self, artifact: Digest) -> Result<Option<Digest>, TablesError> {
        let artifact: Option<Artifact> = self.0.view().get(&key(artifact.hex().as_str()))?;
        Ok(artifact.map(|artifact| artifact.manifest))
    }
}

/// A server without a runner has no logs of running builds.
struct NoLogs;

impl LogSource for NoLogs {
    fn follow(
        &self,
        _: swell_model::ids::BuildId,
        _: u32,
        _: u64,
    ) -> Option<futures::stream::BoxStream<'static, swell_model::interfaces::LogChunk>> {
        None
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{fs, io::Write as _, path::Path};

    use nix::mount::{MntFlags, MsFlags, mount, umount2};
    use swell_security::{running_server, tokens};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    /// A small disk, until dropped.
    struct Disk(tempfile::TempDir);

    impl Drop for Disk {
        fn drop(&mut self) {
            umount2(self.0.path(), MntFlags::MNT_DETACH).unwrap();
        }
    }

    /// Fills the disk but for a few MiB.
    fn fill(disk: &Path) {
        let mut file = fs::File::create(disk.join("filler")).unwrap();
        let mut mebibytes = 0;
        while file.write_all(&[1; 1 << 20]).is_ok() {
            mebibytes += 1;
        }
        file.set_len((mebibytes - 8) << 20).unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn server_exits_when_its_disk_is_full() {
        let dir = tempfile::tempdir().unwrap();
        if let Err(error) = mount(Some("tmpfs"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some("size=256m")) {
            eprintln!("SKIPPED: a full disk cannot be tried without root: mount: {error}");
            return;
        }
        let disk = Disk(dir);
        let data = disk.0.path().join("data");
        let listen = "127.0.0.1:0".parse().unwrap();
        let options = Options { data: data.clone(), listen, id: 1, runner: None };
        let server = tokio::spawn(run(options, CancellationToken::new()));
        let client = reqwest::Client::builder().timeout(PATIENCE).build().unwrap();
        let ended = tokio::time::timeout(PATIENCE, async {
            let mut filled = false;
            while !server.is_finished() {
                let (Some(url), Ok(Some(token))) = (running_server::url(&data), tokens::read(&data.join("tokens/admin"))) else {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    continue;
                };
                // Refused for its name, but kept in the log as all that is proposed.
                let body = serde_json::json!({ "name": "shop", "default_branch": "x".repeat(400_000) });
                let sent = client.post(format!("{url}/v1/repositories")).bearer_auth(token).json(&body).send().await;
                if !filled && sent.is_ok_and(|answer| answer.status() == reqwest::StatusCode::UNPROCESSABLE_ENTITY) {
                    fill(disk.0.path());
                    filled = true;
                }
            }
            server.await.unwrap()
        });
        let why = format!("{:#}", ended.await.unwrap().unwrap_err());
        assert!(why.contains("this server has stopped") && why.contains("disk is full"), "{why}");
    }
}

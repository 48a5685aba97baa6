//! `swell server`: wires state, content store, actors and the API together.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail};
use swell_artifacts::store::{ContentStore, Embedded, EmbeddedOptions, scrubbing::scrub_next};
use swell_git::{GitSettings, Mirrors};
use swell_http::{
    Api,
    webhooks::{self, WebhookSettings},
};
use swell_model::{
    archive::decide::ArchiveSettings,
    ids::RunnerName,
    interfaces::{Proposer, SessionSink},
    principal::Role,
};
use swell_raft::Node;
use swell_repositories::{Commits, HostedRepositories, RaftPushSink};
use swell_security::running_server;
use tokio_util::sync::CancellationToken;

use super::{
    bind,
    child::{ChildProcess, keep},
    local_tokens, memory, misconfigured, open_files_max, private_folder,
};

/// How often the content store is swept of leftovers of deletions.
const SWEEP_EVERY: Duration = Duration::from_secs(600);
/// Bytes that are checked against their digests with each sweep: a terabyte a month.
const SCRUBBED_PER_SWEEP: u64 = 256 << 20;

/// Open files besides the API's connections: databases, git, connections to others.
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
    /// The limits of each token.
    pub quota: swell_http::Quota,
    pub webhooks: Vec<WebhookSettings>,
    /// Sources that pipelines may have.
    pub git: GitSettings,
    /// Options of the runner beside this server, if it runs builds.
    pub runner: Option<RunnerOptions>,
}

/// Options of the runner that a server starts beside itself.
#[derive(Debug, Clone)]
pub struct RunnerOptions {
    pub name: RunnerName,
    /// Its configuration file, unless it is the usual one.
    pub config: Option<PathBuf>,
    /// Whether it logs JSON, as the server does.
    pub json: bool,
    /// Run builds as plain processes where this machine forbids namespaces; only for `swell dev`.
    pub allow_unisolated: bool,
}

/// Runs a server until `stop`.
pub async fn run(options: Options, stop: CancellationToken) -> Result<()> {
    let descriptors = usize::try_from(open_files_max().saturating_sub(OTHER_FILES)).unwrap_or(usize::MAX);
    let limits = swell_http::Limits::default().within(swell_http::Machine { descriptors, memory: memory() });
    let agents_max = limits.agents;
    let receivers = webhooks::receivers(&options.webhooks).map_err(|error| misconfigured(error.into()))?;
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
    let mirrors =
        Mirrors::open(folder("mirrors")).await?.with_settings(&options.git).map_err(|error| misconfigured(error.into()))?;
    let runner = match &options.runner {
        Some(runner) => {
            let token_file = local_tokens::keep(&node, &options.data, Role::Runner, runner.name.as_str(), &stop).await?;
            Some(runner_process(runner, &folder("runner"), listener.local_addr()?, &token_file)?)
        }
        None => None,
    };
    let mut tree = swell_actors::start(swell_actors::Options {
        node: node.clone(),
        server: options.id,
        gateways_file: folder("gateways"),
        content: Arc::clone(&content),
        repositories: repositories.clone(),
        receivers,
        archive: ArchiveSettings::default(),
    })
    .await?;
    let sessions: Arc<dyn SessionSink> = Arc::new(tree.sessions());
    let api = Api {
        node: node.clone(),
        proposer,
        content,
        sessions,
        logs: tree.sessions().build_logs(),
        git: Some(repositories),
        commits: Commits::new(node.clone(), Some(mirrors)),
        options: swell_http::Options {
            limits,
            quota: options.quota,
            agent_threads: tree.agent_threads(),
            ..swell_http::Options::default()
        },
    };
    tracing::info!(address = %listener.local_addr()?, data = %options.data.display(), agents_max, "server is ready");
    let stop_runner = stop.child_token();
    let runner = runner.map(|runner| tokio::spawn(keep(runner, stop_runner.clone())));
    let ended = tokio::select! {
        () = swell_http::serve(listener, api, stop.cancelled_owned()) => Ok(()),
        () = tree.failed() => bail!("the root actor failed, so no build or rollout would make progress; restart the server"),
        why = node.stopped() => Err(anyhow!("this server has stopped: {why}")),
    };
    stop_runner.cancel();
    if let Some(runner) = runner
        && runner.await.is_err()
    {
        tracing::warn!("supervision of the runner panicked");
    }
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

/// The command of the runner beside a server that listens on `server`. Its server, folder and token override those of its file.
fn runner_process(options: &RunnerOptions, data: &Path, mut server: SocketAddr, token_file: &Path) -> Result<ChildProcess> {
    if server.ip().is_unspecified() {
        server.set_ip(if server.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    let mut arguments = vec!["runner".to_owned(), format!("--server={server}"), format!("--data={}", data.display())];
    arguments.push(format!("--token-file={}", token_file.display()));
    arguments.extend(options.config.as_ref().map(|file| format!("--config={}", file.display())));
    arguments.extend(options.json.then(|| "--json".to_owned()));
    arguments.extend(options.allow_unisolated.then(|| "--allow-unisolated".to_owned()));
    let program = std::env::current_exe().context("failed to find the path of this program")?;
    Ok(ChildProcess { name: "runner".to_owned(), program, arguments, environment: Vec::new() })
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
        let options = Options {
            data: data.clone(),
            listen,
            id: 1,
            quota: Default::default(),
            webhooks: Vec::new(),
            git: GitSettings::default(),
            runner: None,
        };
        let server = tokio::spawn(run(options, CancellationToken::new()));
        let client = reqwest::Client::builder().timeout(PATIENCE).build().unwrap();
        let ended = tokio::time::timeout(PATIENCE, async {
            let incompressible: String =
                (0..6250_u32).map(|number| swell_model::digest::Digest::of(&number.to_le_bytes()).hex()).collect();
            let mut filled = false;
            while !server.is_finished() {
                let (Some(url), Ok(Some(token))) = (running_server::url(&data), tokens::read(&data.join("tokens/admin"))) else {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    continue;
                };
                // Refused for its name, but kept in the log as all that is proposed.
                let body = serde_json::json!({ "name": "shop", "default_branch": incompressible });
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

//! `swell server`: wires state, content store, actors and the API together.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use swell_artifacts::store::{ContentSettings, ContentStore};
use swell_backup::{Backups, DestinationAccess, Keeper, Schedule};
use swell_git::{GitSettings, Mirrors};
use swell_http::{Api, ApiTls, CertificateFiles, GivenCertificate};
use swell_integrations::{
    Gates, PrometheusSettings,
    commit_statuses::CommitStatuses,
    vault::{Vault, VaultSettings},
    webhooks::{self, WebhookSettings},
};
use swell_raft::Node;
use swell_repositories::{Commits, HostedRepositories, RaftPushSink, remove_stale_caches};
use swell_rules::control_plane::archive::decide::ArchiveSettings;
use swell_security::running_server;
use swell_values::principal::Role;
use swell_wire::interfaces::{GateClient, NotificationReceiver, Proposer, SessionSink};
use tokio_util::sync::CancellationToken;

use super::{
    Misconfigured, bind,
    child::{ChildProcess, keep},
    file_registries,
    full_disk::{self, DiskFull},
    local_tokens,
    member::{Member, MemberOptions},
    memory, misconfigured, open_files_max,
    unfinished::Unfinished,
    upkeep,
};

/// Nice value of a server's own runner. It gives a build about a third of the CPU share of the
/// server, so that queued builds do not delay requests.
const RUNNER_NICENESS: i32 = 5;

/// Open files reserved for uses other than the API's connections: databases, git and outgoing
/// connections.
const OTHER_FILES: u64 = 1536;

/// Options of a server.
#[derive(Debug, Clone)]
pub struct Options {
    pub member: MemberOptions,
    /// Token with which a server with an empty data directory joins a cluster.
    pub join: Option<String>,
    /// Time without word from the leader before a new one is elected.
    pub election_timeout: Duration,
    /// The operator's own certificate for the API.
    pub certificate: Option<CertificateFiles>,
    /// The limits of each token.
    pub quota: swell_http::Quota,
    pub cache_bytes_max: u64,
    pub webhooks: Vec<WebhookSettings>,
    /// The `[backup]` of a file from version 0.2.0.
    pub backup: Option<Schedule>,
    /// The directory of this machine's configuration files, which the destination gets a copy of.
    pub settings: Option<PathBuf>,
    pub vault: Option<VaultSettings>,
    pub prometheus: Option<PrometheusSettings>,
    pub content: ContentSettings,
    /// The registries of a file from version 0.1.0.
    pub registries: Vec<file_registries::FileRegistry>,
    /// The git sources that pipelines may use.
    pub git: GitSettings,
    /// Options of the runner beside this server, if it runs builds.
    pub runner: Option<RunnerOptions>,
}

/// Options of the runner that a server starts beside itself.
#[derive(Debug, Clone)]
pub struct RunnerOptions {
    /// The runner's configuration file, if it is not the default one.
    pub config: Option<PathBuf>,
    /// Whether the runner logs JSON. This matches the server's setting.
    pub json: bool,
    /// Run builds as plain processes where this machine forbids namespaces; only for `swell dev`.
    pub allow_unisolated: bool,
}

/// Runs a server until `stop`.
pub async fn run(options: Options, stop: CancellationToken) -> Result<()> {
    if stop.run_until_cancelled(full_disk::wait_for_space(&options.member.data)).await.is_none() {
        return Ok(());
    }
    match serve(options, stop.clone()).await {
        Err(error) if !stop.is_cancelled() => {
            Err(full_disk::restart(error.downcast::<DiskFull>()?))
        }
        ended => ended,
    }
}

async fn serve(options: Options, stop: CancellationToken) -> Result<()> {
    let limits = limits_of_this_machine();
    let agents_max = limits.agents;
    let Integrations { receivers, vault, gates } =
        Integrations::open(&options).map_err(misconfigured)?;
    let data = options.member.data.clone();
    let folder = |name: &str| data.join(name);
    Unfinished::check_none(&data).map_err(misconfigured)?;

    let listener = bind(options.member.listen, "--listen")?;
    let loopback = loopback_beside(listener.local_addr()?)?;
    let local = loopback.as_ref().unwrap_or(&listener).local_addr()?;
    let given = options
        .certificate
        .clone()
        .map(GivenCertificate::open)
        .transpose()
        .map_err(|error| misconfigured(error.into()))?;

    let starting = Member::start(
        &options.member,
        options.join.as_deref(),
        listener.local_addr()?,
        options.election_timeout,
    );
    let member = match stop.run_until_cancelled(starting).await {
        None => return Ok(()),
        Some(Err(error)) if full_disk::is_nearly_full(&data) && !error.is::<Misconfigured>() => {
            return Err(DiskFull::at_start().into());
        }
        Some(started) => started?,
    };

    let node = member.node.clone();
    let _announced = running_server::announce(&data, local)
        .with_context(|| format!("failed to write the server's address to {}", data.display()))?;
    local_tokens::keep(&member, &data, Role::Admin, "admin", &stop).await?;
    tokio::spawn(local_tokens::warn_of_expiry(node.clone(), stop.clone()));
    let adopting = file_registries::adopt(node.clone(), options.registries.clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(adopting));

    let content = super::content::open(
        &folder("content"),
        &options.content,
        &node,
        &member.identity,
        stop.clone(),
    )
    .await?;

    let destination =
        DestinationAccess::new(node.clone(), member.identity.seal_key.clone(), data.clone());
    let proposer: Arc<dyn Proposer> = Arc::new(node.clone());
    if let Some(vault) = vault.clone() {
        tokio::spawn(stop.clone().run_until_cancelled_owned(vault.keep_token()));
    }

    let secrets =
        Arc::new(swell_http::Secrets::new(node.clone(), member.identity.seal_key.clone(), vault));
    let repositories = open_repositories(folder("repositories"), &node, &content, &stop).await?;

    let mirrors = Mirrors::open(folder("mirrors"))
        .await?
        .with_secrets(secrets.clone())
        .with_settings(&options.git)
        .map_err(|error| misconfigured(error.into()))?;
    let runner = match &options.runner {
        Some(runner) => {
            let token_file =
                local_tokens::keep(&member, &data, Role::Runner, member.info.name.as_str(), &stop)
                    .await?;
            Some(runner_process(runner, &folder("runner"), local, &token_file))
        }
        None => None,
    };

    tokio::spawn(super::remove_unused_mirrors(mirrors.clone(), stop.clone()));
    let remotes = Arc::new(swell_actors::Remotes::new(
        mirrors.clone(),
        Arc::new(CommitStatuses::new(secrets.clone())),
    ));
    let commits = Commits::new(node.clone(), Some(mirrors));
    let snapshots = swell_snapshots::SnapshotStore {
        content: Arc::clone(&content),
        seal_key: member.identity.seal_key.clone(),
        fallback: Some(Arc::new(destination.clone())),
    };
    let tree = swell_actors::start(swell_actors::Options {
        describe: swell_http::describe_condition,
        node: node.clone(),
        server: member.id,
        content: Arc::clone(&content),
        snapshots: snapshots.clone(),
        history: folder("history"),
        repositories: repositories.clone(),
        commits: commits.clone(),
        remotes,
        receivers,
        gates,
        certificates: Some(Arc::new(swell_integrations::Acme {
            seal_key: member.identity.seal_key.clone(),
            secrets: secrets.clone(),
        })),
        archive: ArchiveSettings::default(),
    })
    .await?;

    let sessions: Arc<dyn SessionSink> = Arc::new(tree.sessions());
    let backups = start_backups(&options, &member, &content, &destination, &stop);

    let api = Api {
        node: node.clone(),
        proposer,
        content,
        snapshots,
        sessions,
        logs: tree.sessions().build_logs(),
        secrets,
        git: Some(repositories),
        backups: Some(backups),
        destination: Some(destination),
        commits,
        options: swell_http::Options {
            limits,
            dashboard: swell_dashboard::FILES,
            quota: options.quota,
            cache_bytes_max: options.cache_bytes_max,
            scratch: data.clone(),
            identity: Some(member.identity.clone()),
            tls: Some(Arc::new(ApiTls::new(member.identity.identity.clone(), given))),
            agent_threads: tree.agent_threads(),
            ..swell_http::Options::default()
        },
    };

    tracing::info!(address = %listener.local_addr()?, data = %data.display(), agents_max, "server is ready");
    let listeners = loopback.into_iter().chain([listener]).collect();
    serve_until_stopped(listeners, api, member, tree, runner, &data, &stop).await
}

/// Keeps the destination up to date, and follows the schedule of backups, until `stop`.
fn start_backups(
    options: &Options,
    member: &Member,
    content: &Arc<dyn ContentStore>,
    destination: &DestinationAccess,
    stop: &CancellationToken,
) -> Backups {
    let seal_key = member.identity.seal_key.clone();
    let backups = Backups::new(member.node.clone(), Arc::clone(content), seal_key);
    let keeper = Keeper {
        backups: backups.clone(),
        access: destination.clone(),
        name: member.info.name.to_string(),
        settings: options.settings.clone(),
    };
    tokio::spawn(stop.clone().run_until_cancelled_owned(keeper.run()));

    if options.backup.is_some() {
        tracing::warn!(
            "`[backup]` saves no data of services; replace it with `swell backup destination set`"
        );
    }
    let scheduled = Schedule::follow(options.backup.clone(), backups.clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(scheduled));
    backups
}

/// Serves the API and keeps the runner alive. Then stops the runner, the actors and the node.
async fn serve_until_stopped(
    listeners: Vec<tokio::net::TcpListener>,
    api: Api,
    member: Member,
    mut tree: swell_actors::Handle,
    runner: Option<ChildProcess>,
    data: &Path,
    stop: &CancellationToken,
) -> Result<()> {
    let stop_runner = stop.child_token();
    let runner = runner.map(|runner| tokio::spawn(keep(runner, stop_runner.clone())));
    let mut ended = Ok(());
    let ending = async {
        if let Some(why) = stop.run_until_cancelled(upkeep::run(&member, data)).await {
            ended = Err(why);
        }
        upkeep::hand_over(&member).await;
    };

    tokio::select! {
        () = swell_http::serve(listeners, api, ending) => {}
        () = tree.failed() => bail!("the root actor failed, so no build or rollout would make progress; restart the server"),
    }
    stop_runner.cancel();
    if let Some(runner) = runner
        && runner.await.is_err()
    {
        tracing::warn!("supervision of the runner panicked");
    }

    tree.stop().await;
    let closed = member.shutdown().await;
    // Report the reason for stopping first, since shutdown errors may only be its consequence.
    ended?;
    closed
}

/// The API's limits, lowered to what this machine's memory and limit of open files allow.
fn limits_of_this_machine() -> swell_http::Limits {
    let descriptors =
        usize::try_from(open_files_max().saturating_sub(OTHER_FILES)).unwrap_or(usize::MAX);

    swell_http::Limits::default().within(swell_http::Machine { descriptors, memory: memory() })
}

/// The clients of the other systems that the settings name.
struct Integrations {
    receivers: Vec<Arc<dyn NotificationReceiver>>,
    vault: Option<Arc<Vault>>,
    gates: Arc<dyn GateClient>,
}

impl Integrations {
    fn open(options: &Options) -> Result<Self> {
        Ok(Self {
            receivers: webhooks::receivers(&options.webhooks, swell_http::event_json)?,
            vault: options.vault.clone().map(Vault::open).transpose()?.map(Arc::new),
            gates: Arc::new(Gates::open(options.prometheus.as_ref())?),
        })
    }
}

/// Opens the hosted repositories, and removes their stale caches until `stop`.
async fn open_repositories(
    folder: PathBuf,
    node: &Node,
    content: &Arc<dyn ContentStore>,
    stop: &CancellationToken,
) -> Result<HostedRepositories> {
    let sink = RaftPushSink {
        node: node.clone(),
        proposer: Arc::new(node.clone()),
        content: Arc::clone(content),
        hint: swell_api::remedy::hint_for,
    };
    let repositories = HostedRepositories::open(folder, Arc::new(sink)).await?;
    let removing = remove_stale_caches(repositories.clone(), node.clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(removing));
    Ok(repositories)
}

/// Opens an extra listener on loopback, unless `api` is already reachable there. Clients send the
/// tokens from the data directory only to loopback. The listener uses the API's port if that is
/// free.
fn loopback_beside(api: SocketAddr) -> Result<Option<tokio::net::TcpListener>> {
    if api.ip().is_loopback() || api.ip().is_unspecified() {
        return Ok(None);
    }
    let at = |port: u16| bind((Ipv4Addr::LOCALHOST, port).into(), "--listen");
    at(api.port()).or_else(|_| at(0)).map(Some)
}

/// The command for the runner of the server that listens on `server`. The server address, data
/// directory and token given here override those in the runner's configuration file.
fn runner_process(
    options: &RunnerOptions,
    data: &Path,
    mut server: SocketAddr,
    token_file: &Path,
) -> ChildProcess {
    if server.ip().is_unspecified() {
        server.set_ip(if server.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }

    let mut arguments = vec![
        "runner".to_owned(),
        format!("--server={server}"),
        format!("--data={}", data.display()),
    ];
    arguments.push(format!("--token-file={}", token_file.display()));
    arguments.extend(options.config.as_ref().map(|file| format!("--config={}", file.display())));
    arguments.extend(options.json.then(|| "--json".to_owned()));
    arguments.extend(options.allow_unisolated.then(|| "--allow-unisolated".to_owned()));

    // After an upgrade, the program's original path is gone or names another version.
    let program = PathBuf::from("/proc/self/exe");
    ChildProcess {
        name: "runner".to_owned(),
        program,
        arguments,
        environment: Vec::new(),
        niceness: RUNNER_NICENESS,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{fs, io::Write as _, path::Path, time::Duration};

    use nix::mount::{MntFlags, MsFlags, mount, umount2};
    use swell_security::{running_server, tokens};
    use swell_values::digest::Digest;

    use super::*;

    const WAIT_MAX: Duration = Duration::from_secs(60);

    #[test]
    fn runner_is_started_from_the_running_program_whatever_became_of_its_file() {
        let options = RunnerOptions { config: None, json: false, allow_unisolated: false };
        let runner = runner_process(
            &options,
            Path::new("data"),
            "127.0.0.1:1".parse().unwrap(),
            Path::new("token"),
        );
        assert_eq!(runner.program, Path::new("/proc/self/exe"));
    }

    /// A small file system that exists until this value is dropped.
    struct Disk(tempfile::TempDir);

    impl Drop for Disk {
        fn drop(&mut self) {
            umount2(self.0.path(), MntFlags::MNT_DETACH).unwrap();
        }
    }

    /// Fills the disk until only a few MiB are free.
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
        mount(Some("tmpfs"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some("size=256m"))
            .expect("this test needs root, to mount a small disk");

        let disk = Disk(dir);
        let listen = "127.0.0.1:0".parse().unwrap();
        let member =
            crate::roles::dev_servers::members(disk.0.path(), listen, 1).unwrap().remove(0);
        let data = member.data.clone();
        crate::roles::founding::found(&member).await.unwrap();

        let options = Options {
            registries: Default::default(),
            member,
            join: None,
            election_timeout: Duration::from_millis(500),
            certificate: None,
            quota: Default::default(),
            cache_bytes_max: 0,
            webhooks: Vec::new(),
            backup: None,
            settings: None,
            vault: None,
            prometheus: None,
            content: ContentSettings::default(),
            git: GitSettings::default(),
            runner: None,
        };

        let server = tokio::spawn(run(options, CancellationToken::new()));
        let client = reqwest::Client::builder().timeout(WAIT_MAX).build().unwrap();
        let ended = tokio::time::timeout(WAIT_MAX, async {
            let incompressible: String =
                (0..6250_u32).map(|number| Digest::of(&number.to_le_bytes()).hex()).collect();
            let mut filled = false;
            while !server.is_finished() {
                let token = tokens::read(&data.join("tokens/admin")).ok().flatten();
                let Some((url, token)) = running_server::url(&data).zip(token) else {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    continue;
                };

                // The request is refused because of the name. Like every proposal, it is still
                // written to the log.
                let body = serde_json::json!({ "name": "shop", "default_branch": incompressible });
                let sent = client
                    .post(format!("{url}/v1/repositories"))
                    .bearer_auth(token)
                    .json(&body)
                    .send()
                    .await;

                if !filled
                    && sent.is_ok_and(|answer| {
                        answer.status() == reqwest::StatusCode::UNPROCESSABLE_ENTITY
                    })
                {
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

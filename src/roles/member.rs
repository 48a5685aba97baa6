//! A server as a member of its cluster: its identity, its node and its peer port.

use std::{
    fs::{self, File},
    net::SocketAddr,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow};
use nix::fcntl::Flock;
use swell_peers::Peers;
use swell_raft::{
    Node,
    upgrade::{self, Upgrade},
};
use swell_records::{
    identity::Applicant,
    server::{STATE_FORMAT, ServerAction, ServerInfo, Servers},
};
use swell_security::{JoinToken, MachineKey, ServerIdentity};
use swell_system::crash;
use swell_values::{ids::ServerName, principal::Principal};
use swell_wire::interfaces::{Proposal, Proposer as _};
use tokio::{
    net::TcpListener,
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{bind, lock_folder, misconfigured, private_folder, server_identity::PeerAuthenticator};

/// Marker file that exists from just before a join until the Raft log is created. It distinguishes
/// a new server from one that has lost its log.
const JOINING_FILE: &str = "joining";

/// How long a sole voter may take to become leader and apply its log.
const LEADS_WITHIN: Duration = Duration::from_secs(600);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(5);

/// The default peer port.
pub const PEER_PORT: u16 = 7401;

/// The data directory, name and addresses of a server.
#[derive(Debug, Clone)]
pub struct MemberOptions {
    pub data: PathBuf,
    pub name: ServerName,
    /// This machine's host name. It is advertised for a port that listens on all addresses.
    pub host: String,
    pub listen: SocketAddr,
    pub advertise: Option<String>,
    pub peer_listen: SocketAddr,
    pub peer_advertise: Option<String>,
}

impl MemberOptions {
    /// The information that this server publishes about itself.
    pub fn info(&self) -> ServerInfo {
        let host = self
            .advertise
            .as_deref()
            .and_then(|address| address.rsplit_once(':'))
            .map_or(&*self.host, |(host, _)| host);
        let reached = |at: SocketAddr| {
            if at.ip().is_unspecified() { format!("{host}:{}", at.port()) } else { at.to_string() }
        };
        ServerInfo {
            name: self.name.clone(),
            api_address: self.advertise.clone().unwrap_or_else(|| reached(self.listen)),
            peer_address: self.peer_advertise.clone().unwrap_or_else(|| reached(self.peer_listen)),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            format: STATE_FORMAT,
        }
    }
}

/// A server that takes part in consensus.
pub struct Member {
    pub id: u64,
    pub node: Node,
    pub peers: Peers,
    pub info: ServerInfo,
    pub identity: ServerIdentity,
    authenticator: Arc<PeerAuthenticator>,
    /// Closes the peer port. The port stays open longer than the API, because the API's last
    /// requests are forwarded over it.
    closing: CancellationToken,
    peer_port: JoinHandle<()>,
    _lock: Flock<File>,
}

impl Member {
    /// Starts the server in the data directory. Its API listens on `api`. If the directory is
    /// empty, the server first joins a cluster with the token `join`. Waits for a leader only if
    /// this server is the sole voter.
    pub async fn start(
        options: &MemberOptions,
        join: Option<&str>,
        api: SocketAddr,
        election_timeout: Duration,
    ) -> Result<Self> {
        let data = &options.data;
        private_folder(data)?;
        let lock = lock_folder(data, "server")?;
        let listener = bind(options.peer_listen, "--peer-listen")?;
        let mut info =
            MemberOptions { listen: api, peer_listen: listener.local_addr()?, ..options.clone() }
                .info();
        let identity = match ServerIdentity::load(data)? {
            Some(identity) => identity,
            None => join_cluster(data, join, &info).await?,
        };
        let token = join.and_then(|token| token.parse::<JoinToken>().ok());
        if token.is_some_and(|token| token.authority != identity.identity.authority()) {
            let hint = "if the CA was rotated, remove the token; to join another cluster, stop this server and empty its data directory";
            tracing::warn!(data = %data.display(), hint, "join token ignored, it names another CA");
        }

        let id = identity.id;
        let is_new = data.join(JOINING_FILE).exists();
        if !is_new && !has_log(data) {
            let hint = format!(
                "run `swell cluster remove {id}` on another server, empty this directory, and join again"
            );
            return Err(misconfigured(anyhow!(
                "{} has lost its log, which holds this server's Raft votes; {hint}",
                data.display()
            )));
        }

        let authenticator = PeerAuthenticator::new(&identity);
        let peers = Peers::new(id, Arc::<PeerAuthenticator>::clone(&authenticator));
        let node_options =
            swell_raft::Options::new(data, id).with_election_timeout(election_timeout);
        let node = match Node::start_with_peers(node_options.clone(), peers.clone()).await {
            Err(swell_raft::Error::Unconverted) => {
                convert(node_options.clone(), &authenticator, &listener)
                    .await
                    .context("failed to convert the state of version 0.2.0")?;
                Node::start_with_peers(node_options, peers.clone()).await?
            }
            Err(
                error @ (swell_raft::Error::TooOld
                | swell_raft::Error::TooNew
                | swell_raft::Error::MachinesTooOld(_)),
            ) => return Err(misconfigured(error.into())),
            started => started?,
        };

        upgrade::announce(&node)?;
        if is_new {
            fs::remove_file(data.join(JOINING_FILE))
                .with_context(|| format!("failed to write in {}", data.display()))?;
        }
        if let Some(recorded) = Servers::load(&node.view())?.members.remove(&id) {
            info.name = recorded.info.name;
        }

        let closing = CancellationToken::new();
        authenticator.attach(&node, &info.api_address, &closing).await?;
        let serving = peers.clone();
        let closed = closing.clone().cancelled_owned();
        let peer_port = tokio::spawn(async move { serving.serve(listener, closed).await });
        let member = Self {
            id,
            node,
            peers,
            info,
            identity,
            authenticator,
            closing,
            peer_port,
            _lock: lock,
        };

        if let Err(error) = member.prepare().await {
            member.shutdown().await.ok();
            return Err(error);
        }
        Ok(member)
    }

    async fn prepare(&self) -> Result<()> {
        if self.is_sole_voter() {
            until_leading(&self.node).await?;
            self.authenticator.record(&self.node).await?;
            self.announce().await?;
        }
        Ok(())
    }

    /// Whether this server is the only voter, and so a majority by itself.
    pub fn is_sole_voter(&self) -> bool {
        self.node
            .local_members()
            .servers
            .iter()
            .filter(|(_, member)| member.is_voter)
            .map(|(id, _)| *id)
            .eq([self.id])
    }

    /// Updates this server's record in the state, if it is out of date.
    pub async fn announce(&self) -> Result<()> {
        let recorded = Servers::load(&self.node.view())?.members.remove(&self.id);
        if recorded.is_some_and(|recorded| recorded.info != self.info || recorded.is_out_of_space) {
            let action = ServerAction::Announce { server: self.id, info: self.info.clone().into() };
            self.node.propose(Proposal::new(action, Principal::system("server"))).await?;
        }
        Ok(())
    }

    /// Closes the peer port and the node.
    pub async fn shutdown(self) -> Result<()> {
        self.closing.cancel();
        if self.peer_port.await.is_err() {
            tracing::warn!("peer port panicked");
        }
        Ok(self.node.shutdown().await?)
    }
}

/// Takes part in the conversion of the state of version 0.2.0. The peer port serves nothing else
/// meanwhile.
async fn convert(
    options: swell_raft::Options,
    authenticator: &Arc<PeerAuthenticator>,
    listener: &TcpListener,
) -> Result<()> {
    let peers = Peers::new(options.node_id, Arc::<PeerAuthenticator>::clone(authenticator));
    let upgrade = Upgrade::open(options).await?;
    authenticator.recognize(upgrade.servers()?);

    let listener = TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into())?;
    let mut receiver = Ok(None);
    peers.serve(listener, async { receiver = upgrade.run(&peers).await }).await;

    if let Some(node) = receiver? {
        node.shutdown().await?;
    }
    Ok(())
}

/// Whether a node has ever started in this data directory.
pub fn has_log(data: &Path) -> bool {
    data.join("raft").exists()
}

/// Waits until a sole voter has applied its log.
pub async fn until_leading(node: &Node) -> Result<()> {
    let caught_up = async {
        while node.linearizable_view().await.is_err_and(|error| error.retryable()) {
            sleep(ASK_AGAIN_AFTER).await;
        }
    };
    timeout(LEADS_WITHIN, caught_up)
        .await
        .context("this server did not become the leader; its log above says why")
}

/// Joins a cluster. An interrupted join is repeated with the same key, and gets the same id.
pub(super) async fn join_cluster(
    data: &Path,
    token: Option<&str>,
    info: &ServerInfo,
) -> Result<ServerIdentity> {
    let folder = data.display();
    if has_log(data) {
        let hint = "if `swell cluster init` was interrupted, repeat it; else put identity/ back, or join with an empty directory";
        return Err(misconfigured(anyhow!("{folder} has state but no identity; {hint}")));
    }

    let Some(token) = token.map(str::trim).filter(|token| !token.is_empty()) else {
        return Err(misconfigured(anyhow!(
            "{folder} belongs to no cluster; if it should, check --data and that its disk is mounted\n  \
             to join one: `swell server --join TOKEN`, with the token of `swell cluster token --role server`\n  \
             to found a new one: `swell cluster init`"
        )));
    };
    let token: JoinToken = token.parse().context("--join").map_err(misconfigured)?;
    let marked = File::create(data.join(JOINING_FILE)).and_then(|_| File::open(data)?.sync_all());
    marked.with_context(|| format!("failed to write in {folder}"))?;

    let joined = swell_session::join(
        MachineKey::open(data)?,
        &token,
        Applicant::Server(info.clone().into()),
    )
    .await;
    joined.map_err(|error| {
        if error.needs_change() { misconfigured(error.into()) } else { error.into() }
    })?;
    crash::point("member::joined");
    ServerIdentity::load(data)?.with_context(|| format!("the identity in {folder} is gone"))
}

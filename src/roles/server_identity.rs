//! The certificate of a running server. This module presents it to other servers, verifies theirs,
//! and renews it from the CA in the state.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use rustls::{
    ClientConfig, ServerConfig,
    pki_types::{CertificateDer, ServerName},
};
use swell_http::denials::{Denials, anonymous};
use swell_peers::Authenticator;
use swell_raft::Node;
use swell_records::{authority::Authority, identity::IdentityAction, server::Servers};
use swell_rules::authentication::identity::peer::{self, PeerRefusal};
use swell_security::{
    ServerIdentity,
    certificate::{PublicKey, claims},
};
use swell_values::principal::{Origin, Principal};
use swell_wire::interfaces::{Proposal, Proposer as _};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;

/// Interval at which the members and the CA are read. `RETRY_AFTER` is the extra delay after a
/// failed renewal.
const READ_EVERY: Duration = Duration::from_millis(250);
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The authenticator that production servers use. The node owns it, so it must not hold a reference
/// to the node.
pub struct PeerAuthenticator {
    server: ServerIdentity,
    server_config: ServerConfig,
    client_config: ClientConfig,
    servers: watch::Sender<Servers>,
    denials: OnceLock<Weak<Denials>>,
    /// Whether the certificate was issued after this server started, and so lists the current host
    /// names.
    is_renewed: AtomicBool,
}

impl PeerAuthenticator {
    /// Creates the authenticator. Until [`attach`](Self::attach) is called, it recognizes servers
    /// only by the CA's signature.
    pub fn new(server: &ServerIdentity) -> Arc<Self> {
        let (server_config, client_config) = server.peer_configs();
        let (servers, denials, is_renewed) = Default::default();
        Arc::new(Self {
            server: server.clone(),
            server_config,
            client_config,
            servers,
            denials,
            is_renewed,
        })
    }

    /// Recognizes the members in `servers` by their keys, and refuses the removed ones.
    pub fn recognize(&self, servers: Servers) {
        self.servers.send_replace(servers);
    }

    /// Tracks the members and the CA in the state of `node` until `stop`. Works without a leader.
    pub async fn attach(
        self: &Arc<Self>,
        node: &Node,
        api_address: &str,
        stop: &CancellationToken,
    ) -> Result<()> {
        let host = api_address
            .rsplit_once(':')
            .map_or(api_address, |(host, _)| host)
            .trim_matches(['[', ']']);
        let hosts = [host, "localhost", "127.0.0.1", "::1"].map(str::to_owned);
        let denials = Arc::new(Denials::start(Arc::new(node.clone())));
        self.denials.get_or_init(|| Arc::downgrade(&denials));
        self.refresh(node, &hosts)
            .await
            .context("failed to renew the certificate of this server")?;

        let this = Arc::clone(self);
        let node = node.clone();
        tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
            let _recording = denials;
            loop {
                sleep(READ_EVERY).await;
                if let Err(error) = this.refresh(&node, &hosts).await {
                    tracing::error!(%error, "failed to renew the certificate of this server");
                    sleep(RETRY_AFTER).await;
                }
            }
        }));
        Ok(())
    }

    /// Records the CA and this server's key if the state lacks them, as it does after founding, a
    /// restore or a recovery. Only in that case does this need a leader.
    pub async fn record(&self, node: &Node) -> Result<()> {
        let propose = |action: IdentityAction| {
            node.propose(Proposal::new(action, Principal::system("server")))
        };
        let server = self.server.id;
        let key = self.server.identity.public_key().hash;
        let view = node.view();
        if Authority::read(&view)?.is_none()
            && let Some(first) = self.server.first_authority()?
        {
            propose(IdentityAction::SetAuthority { authority: Box::new(first), why: None })
                .await
                .context("failed to record the CA")?;
        }

        if Servers::load(&view)?.members.get(&server).is_some_and(|member| member.key != Some(key))
        {
            propose(IdentityAction::SetServerKey { server, key })
                .await
                .context("failed to record the key of this server")?;
        }
        Ok(())
    }

    async fn refresh(&self, node: &Node, hosts: &[String]) -> Result<()> {
        let view = node.view();
        let identity = &self.server.identity;
        self.recognize(Servers::load(&view)?);
        let authority = Authority::read(&view)?
            .map_or_else(|| self.server.first_authority(), |recorded| Ok(Some(recorded)))?;

        // While a server catches up, its state may hold a CA that is older than the server's
        // certificate. Ignore such a CA.
        let Some(authority) = authority
            .filter(|authority| authority.number >= identity.credentials().authority_number)
        else {
            return Ok(());
        };
        if self.is_renewed.load(Ordering::Relaxed)
            && authority.hash == identity.authority()
            && !identity.is_renewal_due()
        {
            return Ok(());
        }

        let server = self.server.clone();
        let hosts = hosts.to_vec();
        let renewed = spawn_blocking(move || server.renew(&authority, &hosts)).await?;
        self.is_renewed.store(renewed.is_ok(), Ordering::Relaxed);
        Ok(renewed?)
    }

    fn judge(&self, chain: &[CertificateDer<'static>]) -> Result<u64, PeerRefusal> {
        let (claims, key) = chain
            .first()
            .and_then(|leaf| claims(leaf).zip(PublicKey::of(leaf).ok()))
            .ok_or(PeerRefusal::Foreign)?;
        peer::identify(&self.servers.borrow(), self.server.generation, &claims, key.hash, || {
            self.server.is_signed(chain)
        })
    }
}

impl Authenticator for PeerAuthenticator {
    fn server_config(&self) -> ServerConfig {
        self.server_config.clone()
    }

    fn client_config(&self) -> (ClientConfig, ServerName<'static>) {
        // The server name is a placeholder. It is neither sent nor verified.
        (self.client_config.clone(), IpAddr::from(Ipv4Addr::UNSPECIFIED).into())
    }

    fn identify(&self, chain: &[CertificateDer<'static>], address: IpAddr) -> Result<u64, String> {
        self.judge(chain).map_err(|refusal| {
            if let Some(denials) = self.denials.get().and_then(Weak::upgrade) {
                let sender = anonymous()
                    .with_origin(Origin { token: None, address: address.to_canonical() });
                denials.record(sender, refusal.denial(), &format!("peer port: {refusal}"));
            }
            refusal.to_string()
        })
    }
}

//! The servers that one machine knows, from its configuration or learned from the cluster. They are
//! tried in turn. This module also renews the machine's certificate. The caller decides how long to
//! wait when no server answers.

use std::{
    convert::Infallible,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    addresses,
    credential::Credential,
    enrollment::renew,
    error::SessionError,
    session::{Client, Session},
};
use swell_security::Identity;
use swell_system::{
    files::{Survives, replace},
    sockets::is_loopback,
};

/// The file with the learned servers, relative to the data directory.
const FILE: &str = "identity/servers";

/// Mean interval between tries to renew a certificate that is due, or to save the servers.
const UPKEEP_EVERY: Duration = Duration::from_secs(60);

/// A machine's access to the servers of its cluster. Cheap to clone.
#[derive(Clone)]
pub struct Servers {
    shared: Arc<Shared>,
    _upkeep: Option<Arc<AbortOnDropHandle<Infallible>>>,
}

struct Shared {
    credential: Credential,
    http: reqwest::Client,
    /// The configured servers. They are never forgotten, so that they can lead to a cluster that
    /// was restored elsewhere.
    configured: Vec<String>,
    learned: watch::Sender<Vec<String>>,
    order: Mutex<Vec<String>>,
    /// The server of the last session.
    present: watch::Sender<Option<String>>,
}

impl Servers {
    /// Uses servers on this machine, each a HOST:PORT, and authenticates with a token.
    ///
    /// # Errors
    /// When a server is not on loopback, because the token would cross the network unencrypted.
    pub fn local(configured: Vec<String>, token: &str) -> Result<Self, SessionError> {
        if let Some(server) =
            configured.iter().find(|server| !addresses::host(server).is_some_and(is_loopback))
        {
            return Err(SessionError::NotLocal { server: server.clone() });
        }
        Ok(Self {
            shared: Shared::new(Credential::Token(token.to_owned()), configured, Vec::new())?,
            _upkeep: None,
        })
    }

    /// Uses the servers of a machine that has joined and has the data directory `data`. The
    /// `configured` servers are tried first.
    ///
    /// # Errors
    /// When no HTTP client can be built.
    pub async fn joined(
        identity: Identity,
        configured: Vec<String>,
        data: &Path,
    ) -> Result<Self, SessionError> {
        let file = data.join(FILE);
        let saved = addresses::parse(&tokio::fs::read_to_string(&file).await.unwrap_or_default());
        let learned = saved.clone().unwrap_or_else(|| identity.credentials().servers);
        let shared = Shared::new(Credential::Key(identity.clone()), configured, learned)?;
        let upkeep = tokio::spawn(Arc::clone(&shared).keep_up(identity, file, saved));
        Ok(Self { shared, _upkeep: Some(Arc::new(AbortOnDropHandle::new(upkeep))) })
    }

    /// Opens a session with the first server that accepts one. Each server is tried once, and the
    /// previous session's server is tried last.
    ///
    /// # Errors
    /// The most informative of the errors, when no server accepts.
    pub async fn connect<In: DeserializeOwned, Out: Serialize>(
        &self,
        client: &Client,
    ) -> Result<Session<In, Out>, SessionError> {
        let mut failed = None;
        let mut servers = self.shared.order().clone();
        let last =
            servers.iter().position(|server| self.shared.present.borrow().as_ref() == Some(server));
        servers.rotate_left(last.map_or(0, |last| last + 1));
        for server in servers {
            match self.shared.open(client, &server).await {
                Ok(mut session) => {
                    session.learned = Some(self.shared.learned.clone());
                    self.shared
                        .present
                        .send_if_modified(|present| present.replace(server) != *present);
                    return Ok(session);
                }
                Err(error) => {
                    tracing::debug!(%error, "server opened no session");
                    failed = Some(error.or(failed));
                }
            }
        }
        Err(failed.unwrap_or(SessionError::NoServers))
    }

    /// An HTTP client that presents this machine's credential. Use it only for addresses from
    /// [`url`](Self::url).
    pub fn http(&self) -> reqwest::Client {
        self.shared.http.clone()
    }

    /// The base URL of `server`, a HOST:PORT.
    pub fn url(&self, server: &str) -> String {
        match self.shared.credential {
            Credential::Token(_) => format!("http://{server}"),
            Credential::Key(_) => format!("https://{server}"),
        }
    }

    /// The base URLs of all servers, starting with the server of the last session.
    pub fn urls(&self) -> Vec<String> {
        self.shared.present_first().iter().map(|server| self.url(server)).collect()
    }

    /// The first of [`urls`](Self::urls).
    pub fn present(&self) -> String {
        self.urls().into_iter().next().unwrap_or_default()
    }

    /// Completes when a session is opened with a different server. Pending requests to the previous
    /// server may never be answered.
    pub async fn moved(&self) {
        self.shared.present.subscribe().changed().await.ok();
    }
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.urls()).finish()
    }
}

impl Shared {
    fn new(
        credential: Credential,
        configured: Vec<String>,
        learned: Vec<String>,
    ) -> Result<Arc<Self>, SessionError> {
        let server =
            configured.iter().chain(&learned).next().cloned().ok_or(SessionError::NoServers)?;
        let http =
            credential.http().map_err(|reason| SessionError::Configured { server, reason })?;
        let order = Mutex::new(configured.clone());
        let learned = watch::Sender::new(learned);
        Ok(Arc::new(Self {
            credential,
            http,
            configured,
            learned,
            order,
            present: watch::Sender::new(None),
        }))
    }

    fn order(&self) -> MutexGuard<'_, Vec<String>> {
        let mut order = self.order.lock();
        addresses::update(&mut order, &self.configured, &self.learned.borrow());
        order
    }

    fn present_first(&self) -> Vec<String> {
        let present = self.present.borrow().clone();
        let order = self.order();
        present
            .iter()
            .chain(order.iter().filter(|server| present.as_ref() != Some(server)))
            .cloned()
            .collect()
    }

    async fn open<In: DeserializeOwned, Out: Serialize>(
        &self,
        client: &Client,
        server: &str,
    ) -> Result<Session<In, Out>, SessionError> {
        match (Session::connect(client, server, &self.credential).await, &self.credential) {
            // Renew and retry: the certificate may have expired, whatever this machine's clock
            // says.
            (Err(SessionError::Refused { .. }), Credential::Key(identity)) => {
                renew(&self.http, identity.clone(), server).await?
            }
            (opened, _) => return opened,
        }
        Session::connect(client, server, &self.credential).await
    }

    /// Saves the learned servers when they differ from those `saved`, and renews the certificate
    /// when it is due.
    async fn keep_up(
        self: Arc<Self>,
        identity: Identity,
        file: PathBuf,
        mut saved: Option<Vec<String>>,
    ) -> Infallible {
        let mut changes = self.learned.subscribe();
        loop {
            let learned = changes.borrow_and_update().clone();
            if saved.as_ref() != Some(&learned) {
                let file = file.clone();
                let text = learned.join("\n") + "\n";
                match spawn_blocking(move || replace(&file, text.as_bytes(), Survives::PowerCuts))
                    .await
                {
                    Ok(Err(error)) => {
                        tracing::warn!(%error, "failed to save the addresses of the servers")
                    }
                    _ => saved = Some(learned),
                }
            }

            for server in self.present_first() {
                if identity.is_renewal_due()
                    && let Err(error) = renew(&self.http, identity.clone(), &server).await
                {
                    tracing::warn!(%error, "failed to renew the certificate, trying again");
                }
            }

            tokio::select! {
                _ = changes.changed() => {}
                () = sleep(UPKEEP_EVERY.mul_f64(0.5 + fastrand::f64())) => {}
            }
        }
    }
}

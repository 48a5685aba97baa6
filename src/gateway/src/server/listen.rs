//! The top level of a gateway: its listeners, its background tasks and its shutdown.

use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::graceful::GracefulShutdown,
};
use tokio::{
    net::TcpListener,
    runtime::Handle,
    sync::{Semaphore, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::{
    admin::Admin,
    front::{Entrance, Front},
    workers::Workers,
};
use crate::{
    certificates::{Certificates, keeper::Keeper},
    config::GatewayConfig,
    instances::balance::Place,
    proxy::{Https, Proxy},
    routes::{
        table::TableHandle,
        table_file::{self, SavedTable, TableFile},
    },
    session::{self, Identity},
    telemetry::{access_log::AccessLog, measure::Meters},
    transport::{upgrade::Tunnels, upstream::Upstream},
};
use swell_model::{rollout::assignment::StateVersion, routing::messages::GatewayId};
use swell_security::site;
use swell_system::sockets;

/// Interval between saves of a changing table, and delay before a failed save is retried. An
/// instance that left the routes is drained only once that change is on disk, so this interval may
/// also delay draining.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// How long a stopping gateway gives its newest connection to send a request. Clients do not retry
/// a request that fails on a fresh connection.
const FIRST_REQUEST_WITHIN: Duration = Duration::from_millis(500);

/// Why a gateway did not start.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// An address could not be bound.
    #[error(
        "failed to listen on {address}: {source}; stop the program that uses it, or choose another with `--listen`"
    )]
    Listen { address: SocketAddr, source: io::Error },
    /// The configuration cannot be used.
    #[error("the gateway's configuration cannot be used: {0}")]
    Configured(String),
    /// The threads that forward requests could not be started.
    #[error("failed to start the gateway's threads: {0}; raise the limits on tasks and open files")]
    Threads(io::Error),
}

/// A gateway whose addresses are bound. It answers requests once `run` is called.
pub struct Gateway {
    id: GatewayId,
    config: GatewayConfig,
    listeners: Vec<(TcpListener, SocketAddr, Entrance)>,
    certificates: Arc<Certificates>,
    /// `None` if there is no HTTPS listener.
    keeper: Option<Keeper>,
    access_log: Option<AccessLog>,
    admin: Option<(TcpListener, SocketAddr)>,
    table: TableHandle,
    /// Signals changes of the current state version since the saved table was loaded.
    unsaved: watch::Receiver<StateVersion>,
    /// State version of the table on the disk, if there is one.
    saved: watch::Sender<Option<StateVersion>>,
    meters: Arc<Meters>,
    workers: Workers,
}

impl Gateway {
    /// Binds the addresses, starts the threads and loads the saved table. A damaged table is
    /// ignored with a warning.
    ///
    /// # Errors
    /// When an address cannot be bound, a thread cannot be started, or the configuration cannot be
    /// used.
    pub async fn bind(config: GatewayConfig) -> Result<Self, GatewayError> {
        config.check().map_err(GatewayError::Configured)?;
        let meters = Arc::new(Meters::default());
        let place = Place { region: config.region.clone(), zone: config.zone.clone() };
        let table = TableHandle::new(place, config.hosts.clone(), Arc::clone(&meters));
        let saved = match config.table_file.clone() {
            Some(path) => load(path).await,
            None => None,
        };

        if let Some(saved) = &saved {
            match table.apply(&saved.table) {
                Ok(()) => {
                    tracing::info!(state_version = %saved.table.state_version, "routing by the saved table")
                }
                Err(error) => tracing::warn!(%error, "saved table left out"),
            }
        }

        let (on_disk, _) = watch::channel(saved.as_ref().map(|saved| saved.table.state_version));
        let id = saved.map_or_else(new_id, |saved| saved.gateway);
        let unsaved = table.watch();
        let certificates = Arc::new(Certificates::default());
        let has_tls = config.listeners.iter().any(|listener| listener.tls);
        let keeper = has_tls
            .then(|| Keeper::open(&config, Arc::clone(&certificates)))
            .transpose()
            .map_err(GatewayError::Configured)?;
        let listeners = open_listeners(&config, &certificates)?;
        let unwritable =
            |error| GatewayError::Configured(format!("failed to open the access log: {error}"));
        let access_log =
            config.access_log.clone().map(AccessLog::open).transpose().map_err(unwritable)?;
        let admin = match config.admin {
            Some(address) => Some(listen(address)?),
            None => None,
        };
        let workers = Workers::start().await.map_err(GatewayError::Threads)?;

        Ok(Self {
            id,
            config,
            listeners,
            certificates,
            keeper,
            access_log,
            admin,
            table,
            unsaved,
            saved: on_disk,
            meters,
            workers,
        })
    }

    #[cfg(test)]
    pub(crate) fn table_handle(&self) -> TableHandle {
        self.table.clone()
    }

    /// The counts of requests.
    pub fn meters(&self) -> Arc<Meters> {
        Arc::clone(&self.meters)
    }

    /// Addresses that accept requests, in the order of the configuration.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.iter().map(|(_, address, _)| *address).collect()
    }

    #[cfg(test)]
    pub(crate) fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|(_, address)| *address)
    }

    /// Serves until `shutdown`. The gateway then stops accepting connections, gives requests in
    /// flight [`crate::Limits::drain_timeout`] to finish, and closes the remaining connections. The
    /// admin endpoints answer until the end.
    pub async fn run(self, shutdown: CancellationToken) {
        let addresses = self.addresses();
        let Self {
            id,
            config,
            listeners,
            certificates,
            keeper,
            access_log,
            admin,
            table,
            unsaved,
            saved,
            meters,
            workers,
        } = self;
        let serves = config.serves();
        let stopping = Arc::new(AtomicBool::new(false));
        let tunnels = Tunnels::default();
        let secure =
            listeners.iter().filter(|(.., entrance)| entrance.tls.is_some() && config.redirects);
        let redirects = secure
            .map(|(_, address, entrance)| (entrance.service.clone(), address.port()))
            .collect();
        let https = Https { certificates: Arc::clone(&certificates), redirects };
        let proxy_on = |runtime: &Handle| {
            let upstream = Upstream::new(config.limits.clone(), workers.runtimes().len());
            runtime.spawn(upstream.sweep());
            let proxy = Proxy {
                table: table.clone(),
                limits: config.limits.clone(),
                trust_forwarded: config.trust_forwarded,
                meters: Arc::clone(&meters),
                upstream,
                tunnels: tunnels.clone(),
                https: https.clone(),
                access_log: access_log.clone(),
            };
            (runtime.clone(), Arc::new(proxy))
        };
        let proxies: Vec<_> = workers.runtimes().iter().map(proxy_on).collect();
        let permits = Arc::new(Semaphore::new(config.limits.connections_max));

        let mut accepting = JoinSet::new();
        for (listener, _, entrance) in listeners {
            let front = |(runtime, proxy)| Arc::new(Front::new(runtime, proxy, entrance.clone()));
            let fronts = proxies.iter().cloned().map(front).collect();
            let drain_timeout = config.limits.drain_timeout.as_duration();
            accepting.spawn(accept(
                listener,
                fronts,
                Arc::clone(&permits),
                drain_timeout,
                shutdown.clone(),
            ));
        }
        let until_end = CancellationToken::new();
        let mut beside = JoinSet::new();
        if let Some((listener, _)) = admin {
            let admin = Admin {
                table: table.clone(),
                meters,
                certificates,
                access_log,
                stopping: Arc::clone(&stopping),
            };
            beside.spawn(serve_admin(listener, admin, until_end.clone()));
        }
        if let Some(keeper) = keeper {
            let kept = shutdown
                .clone()
                .run_until_cancelled_owned(keeper.run(config.servers.clone(), table.clone()));
            beside.spawn(async { kept.await.unwrap_or_default() });
        }
        if let Some(servers) = config.servers {
            let identity = Identity {
                gateway: id.clone(),
                name: config.name,
                region: config.region,
                zone: config.zone,
                addresses,
                serves,
            };
            beside.spawn(session::keep(
                servers,
                identity,
                table.clone(),
                saved.subscribe(),
                shutdown.clone(),
            ));
        }
        if let Some(path) = config.table_file {
            beside.spawn(save_tables(path, id, table, unsaved, saved, until_end.clone()));
        }

        shutdown.cancelled().await;
        stopping.store(true, Relaxed);
        let drain_deadline = Instant::now() + config.limits.drain_timeout.as_duration();
        accepting.join_all().await;
        tunnels.close(drain_deadline).await;
        workers.stop().await;
        until_end.cancel();
        beside.join_all().await;
    }
}

async fn load(path: PathBuf) -> Option<SavedTable> {
    match tokio::task::spawn_blocking(move || table_file::load(&path)).await {
        Ok(Ok(saved)) => saved,
        Ok(Err(error)) => {
            tracing::warn!(%error, "starting without routes");
            None
        }
        Err(error) => {
            tracing::warn!(%error, "starting without routes");
            None
        }
    }
}

fn new_id() -> GatewayId {
    GatewayId(format!("{:032x}", fastrand::u128(..)))
}

/// Binds each address of `config`, or uses the inherited socket with that address.
fn open_listeners(
    config: &GatewayConfig,
    certificates: &Arc<Certificates>,
) -> Result<Vec<(TcpListener, SocketAddr, Entrance)>, GatewayError> {
    let tls = site::server_config(certificates.clone())
        .map_err(|error| GatewayError::Configured(error.to_string()))?;
    let tls = TlsAcceptor::from(Arc::new(tls));
    let mut inherited: Vec<_> = config
        .inherited
        .iter()
        .filter_map(|socket| Some((socket, socket.local_addr().ok()?)))
        .collect();
    let mut listeners = Vec::new();

    for wanted in &config.listeners {
        let is_wanted = |bound: SocketAddr| {
            bound == wanted.address
                || bound.port() == wanted.address.port()
                    && bound.ip().is_unspecified()
                    && wanted.address.ip().is_unspecified()
        };
        let (listener, address) = match inherited
            .iter()
            .position(|(_, bound)| is_wanted(*bound))
            .map(|place| inherited.remove(place))
        {
            Some((socket, address)) => {
                let own = socket
                    .set_nonblocking(true)
                    .and_then(|()| TcpListener::from_std(socket.try_clone()?));
                (own.map_err(|source| GatewayError::Listen { address, source })?, address)
            }
            None => listen(wanted.address)?,
        };

        listeners.push((
            listener,
            address,
            Entrance {
                service: wanted.service.clone().map(Arc::new),
                tls: wanted.tls.then(|| tls.clone()),
            },
        ));
    }

    match inherited.first() {
        Some((_, address)) => Err(GatewayError::Configured(format!(
            "the service manager passed a socket for {address}; name it in `listen` or `https`"
        ))),
        None => Ok(listeners),
    }
}

fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), GatewayError> {
    let error = |source| GatewayError::Listen { address, source };
    let listener = sockets::listen(address).map_err(error)?;
    let bound = listener.local_addr().map_err(error)?;
    Ok((listener, bound))
}

/// Accepts connections and hands each to one of `fronts` until `stop`, then lets open ones finish
/// within `drain_timeout`.
async fn accept(
    listener: TcpListener,
    fronts: Vec<Arc<Front>>,
    permits: Arc<Semaphore>,
    drain_timeout: Duration,
    stop: CancellationToken,
) {
    let graceful = GracefulShutdown::new();
    let mut connections = JoinSet::new();
    let closing = CancellationToken::new();
    let mut closes_at = Instant::now();
    loop {
        let next = async {
            let permit = Arc::clone(&permits).acquire_owned().await;
            (permit, listener.accept().await)
        };
        let (permit, accepted) = tokio::select! {
            () = stop.cancelled() => break,
            next = next => next,
        };
        while connections.try_join_next().is_some() {}

        let accepted = accepted.and_then(|(stream, peer)| Ok((stream.into_std()?, peer)));
        let (Ok(permit), Ok((stream, peer))) = (permit, accepted) else {
            // The process is out of descriptors or memory. Wait for other connections to end.
            tracing::warn!(retry_in_ms = 50, "failed to accept a connection");
            sleep(Duration::from_millis(50)).await;
            continue;
        };

        // Each connection holds a reference to its front, so this finds the thread with the fewest
        // connections.
        let Some(least_used) = fronts.iter().min_by_key(|front| Arc::strong_count(front)) else {
            break;
        };
        let front = Arc::clone(least_used);
        let watcher = graceful.watcher();
        let stop = closing.clone();
        let inbound = front.inbound(peer, permit);
        closes_at = Instant::now() + FIRST_REQUEST_WITHIN;

        let serve = async move {
            if let Err(error) = front.serve(stream, Arc::new(inbound), watcher, &stop).await {
                tracing::debug!(%peer, %error, "connection broke");
            }
        };
        connections.spawn_on(serve, &least_used.runtime);
    }

    drop(listener);
    sleep_until(closes_at).await;
    closing.cancel();
    if timeout(drain_timeout, graceful.shutdown()).await.is_err() {
        tracing::warn!(
            connections = connections.len(),
            "drain timed out, closing connections with requests in flight"
        );
    }
}

async fn serve_admin(listener: TcpListener, admin: Admin, stop: CancellationToken) {
    let admin = Arc::new(admin);
    // Limits the resources that probes and operators can take from the gateway.
    let permits = Arc::new(Semaphore::new(64));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(Duration::from_secs(10));

    let mut connections = JoinSet::new();
    loop {
        let next = async {
            let permit = Arc::clone(&permits).acquire_owned().await;
            (permit, listener.accept().await)
        };
        let (permit, accepted) = tokio::select! {
            () = stop.cancelled() => return,
            next = next => next,
        };
        while connections.try_join_next().is_some() {}

        let Ok((stream, peer)) = accepted else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        let admin = Arc::clone(&admin);
        let builder = builder.clone();
        connections.spawn(async move {
            let service = service_fn(|request: Request<Incoming>| {
                let answer = admin.answer(request.method(), request.uri().path());
                async move { Ok::<_, Infallible>(answer) }
            });
            if let Err(error) = builder.serve_connection(TokioIo::new(stream), service).await {
                tracing::debug!(%peer, %error, "admin connection broke");
            }
            drop(permit);
        });
    }
}

/// Saves the current table when it changes, at most once per [`SAVE_EVERY`], and once more at
/// shutdown. Publishes the version on disk through `saved`. While the disk is full, the servers see
/// that departing instances wait for this gateway, until its grace period ends.
async fn save_tables(
    path: PathBuf,
    gateway: GatewayId,
    table: TableHandle,
    mut unsaved: watch::Receiver<StateVersion>,
    saved: watch::Sender<Option<StateVersion>>,
    stop: CancellationToken,
) {
    let mut is_failing = false;
    let mut file = TableFile::new(path.clone(), gateway.clone());
    loop {
        let is_last = !matches!(stop.run_until_cancelled(unsaved.changed()).await, Some(Ok(())));
        if is_last && !unsaved.has_changed().unwrap_or(false) {
            return;
        }

        unsaved.mark_unchanged();
        let table = table.clone();
        let saving = tokio::task::spawn_blocking(move || {
            let result = file.save(&table);
            (file, result)
        });
        let result;
        (file, result) = match saving.await {
            Ok((file, result)) => (file, result.map_err(|error| error.to_string())),
            Err(error) => (TableFile::new(path.clone(), gateway.clone()), Err(error.to_string())),
        };

        match result {
            Ok(state_version) => {
                is_failing = false;
                saved.send_replace(Some(state_version));
            }
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(
                        error,
                        "failed to save routes, a restart would bring back older ones; trying again"
                    );
                }
                unsaved.mark_changed();
            }
        }

        if is_last {
            return;
        }
        stop.run_until_cancelled(tokio::time::sleep(SAVE_EVERY)).await;
    }
}

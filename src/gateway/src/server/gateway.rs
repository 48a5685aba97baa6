//! The top level of a gateway: its start, its background tasks and its shutdown.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use tokio::{
    net::TcpListener,
    runtime::Handle,
    sync::{Semaphore, watch},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    admin::Admin,
    error::GatewayError,
    front::Front,
    internal::InternalListeners,
    listen::{Bound, accept, listen, open_listeners, serve_admin},
    workers::Workers,
};
use crate::{
    capacity::Capacity,
    certificates::{Certificates, keeper::Keeper},
    config::GatewayConfig,
    instances::balance::Place,
    proxy::{Https, Proxy, SecureListener},
    routes::{saving, table::TableHandle},
    session::{self, Identity},
    telemetry::{access_log::AccessLog, measure::Meters},
    transport::{upgrade::Tunnels, upstream::Upstream},
};
use swell_records::domain::{Frontend, INTERNAL_PORTS};
use swell_values::ids::GatewayId;
use swell_wire::desired::StateVersion;

/// Connections that each listener may accept beyond the limit, while evicted ones are closing.
const CLOSING_MAX: usize = 64;

/// A gateway whose addresses are bound. It answers requests once `run` is called.
pub struct Gateway {
    id: GatewayId,
    config: GatewayConfig,
    listeners: Vec<Bound>,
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
    capacity: Arc<Capacity>,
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
            Some(path) => saving::load(path).await,
            None => None,
        };

        if let Some(saved) = &saved {
            match table.apply(&saved.table) {
                Ok(()) => {
                    tracing::info!(state_version = %saved.table.state_version, "routing by the saved table")
                }
                Err(error) => tracing::warn!(%error, "failed to apply the saved routing table"),
            }
        }

        let (on_disk, _) = watch::channel(saved.as_ref().map(|saved| saved.table.state_version));
        let id = saved.map_or_else(new_id, |saved| saved.gateway);
        let unsaved = table.watch();
        let certificates = Arc::new(Certificates::default());
        let has_tls = config.listeners.iter().any(|listener| listener.tls);
        let keeper = if has_tls {
            Some(
                Keeper::open(&config, Arc::clone(&certificates))
                    .map_err(GatewayError::Configured)?,
            )
        } else {
            None
        };

        let listeners = open_listeners(&config, &certificates)?;
        let unwritable =
            |error| GatewayError::Configured(format!("failed to open the access log: {error}"));
        let access_log =
            config.access_log.clone().map(AccessLog::open).transpose().map_err(unwritable)?;
        let admin = match config.admin {
            Some(address) => Some(listen(address)?),
            None => None,
        };
        check_buffer_dir(&config)?;
        let capacity = Capacity::new(&config);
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
            capacity,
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
        self.listeners.iter().map(|bound| bound.address).collect()
    }

    #[cfg(test)]
    pub(crate) fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|(_, address)| *address)
    }

    /// Serves until `shutdown`. The gateway then stops accepting connections, gives requests in
    /// flight [`crate::Limits::drain_timeout`] to finish, and closes the remaining connections. The
    /// admin endpoints answer until the end.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let identity = self.identity();
        let tunnels = Tunnels::default();
        let proxies = self.start_proxies(&tunnels);
        let accepting = self.start_accepting(&proxies, &shutdown);
        // Requests in flight may still make calls, so the internal ports close last.
        let drained = CancellationToken::new();
        let calls = self.start_internal(proxies, &drained);

        let stopping = Arc::new(AtomicBool::new(false));
        let until_end = CancellationToken::new();
        let mut background = JoinSet::new();
        if let Some((listener, _)) = self.admin {
            let admin = Admin {
                table: self.table.clone(),
                meters: self.meters,
                capacity: self.capacity,
                certificates: Arc::clone(&self.certificates),
                access_log: self.access_log,
                stopping: Arc::clone(&stopping),
            };
            background.spawn(serve_admin(listener, admin, until_end.clone()));
        }
        if let Some(keeper) = self.keeper {
            let renewing = keeper.run(self.config.servers.clone(), self.table.clone());
            let renewing = shutdown.clone().run_until_cancelled_owned(renewing);
            background.spawn(async { renewing.await.unwrap_or_default() });
        }
        if let Some(servers) = self.config.servers {
            let table = self.table.clone();
            let ending = async move { table.meters().keep_ending_periods().await };
            let ending = shutdown.clone().run_until_cancelled_owned(ending);
            background.spawn(async { ending.await.unwrap_or_default() });

            let table = self.table.clone();
            let expiring = async move { table.recorder().keep_expiring().await };
            let expiring = shutdown.clone().run_until_cancelled_owned(expiring);
            background.spawn(async { expiring.await.unwrap_or_default() });

            let table = self.table.clone();
            let saved = self.saved.subscribe();
            let stop = shutdown.clone();
            let session = session::keep(servers, identity, table, self.certificates, saved, stop);
            background.spawn(session);
        }
        if let Some(path) = self.config.table_file {
            background.spawn(saving::save_tables(
                path,
                self.id,
                self.table,
                self.unsaved,
                self.saved,
                until_end.clone(),
            ));
        }

        shutdown.cancelled().await;
        stopping.store(true, Relaxed);
        let drain_deadline = Instant::now() + self.config.limits.drain_timeout.as_duration();
        accepting.join_all().await;
        drained.cancel();
        calls.join_all().await;
        tunnels.close(drain_deadline).await;
        self.workers.stop().await;
        until_end.cancel();
        background.join_all().await;
    }

    fn identity(&self) -> Identity {
        Identity {
            gateway: self.id.clone(),
            name: self.config.name.clone(),
            region: self.config.region.clone(),
            zone: self.config.zone.clone(),
            addresses: self.addresses(),
            serves: self.config.serves(),
            frontend: self.frontend(),
        }
    }

    fn frontend(&self) -> Option<Box<Frontend>> {
        let first = |has_tls: bool| {
            let mut by_host =
                self.listeners.iter().filter(|bound| bound.entrance.service.is_none());
            by_host.find(|bound| bound.entrance.tls.is_some() == has_tls).map(|bound| bound.address)
        };
        let mut http = first(false);
        let mut https = first(true);
        if let Some(port) = self.config.public_https_port {
            https = http.take().or(https).map(|inner| SocketAddr::new(inner.ip(), port));
        }

        let mut hosts = self.config.hosts.clone();
        hosts.named = hosts.named.into_iter().take(Frontend::NAMED_MAX).collect();
        let internal = self.config.internal;
        let has_listener = http.or(https).or(internal).is_some();
        let timeout_max = Some(self.config.limits.longest_response_timeout());
        has_listener.then(|| Box::new(Frontend { http, https, hosts, internal, timeout_max }))
    }

    /// Moves each listener into a task that accepts its connections until `shutdown`.
    fn start_accepting(
        &mut self,
        proxies: &[(Handle, Arc<Proxy>)],
        shutdown: &CancellationToken,
    ) -> JoinSet<()> {
        let open_max = self.config.limits.connections_max + CLOSING_MAX * self.listeners.len();
        let permits = Arc::new(Semaphore::new(open_max));
        let drain_timeout = self.config.limits.drain_timeout.as_duration();

        let mut accepting = JoinSet::new();
        for Bound { listener, entrance, .. } in self.listeners.drain(..) {
            let fronts = Front::for_each_thread(proxies, &entrance);
            let permits = Arc::clone(&permits);
            accepting.spawn(accept(listener, fronts, permits, drain_timeout, shutdown.clone()));
        }
        accepting
    }

    /// Serves the internal range until `stop`.
    fn start_internal(
        &self,
        proxies: Vec<(Handle, Arc<Proxy>)>,
        stop: &CancellationToken,
    ) -> JoinSet<()> {
        let mut serving = JoinSet::new();
        let Some(first) = self.config.internal else { return serving };

        // Each listener holds a permit while it waits for a connection.
        let open_max =
            self.config.limits.connections_max + CLOSING_MAX + usize::from(INTERNAL_PORTS);
        let internal = InternalListeners {
            first,
            table: self.table.clone(),
            proxies,
            permits: Arc::new(Semaphore::new(open_max)),
            drain_timeout: self.config.limits.drain_timeout.as_duration(),
        };
        serving.spawn(internal.run(stop.clone()));
        serving
    }

    fn start_proxies(&self, tunnels: &Tunnels) -> Vec<(Handle, Arc<Proxy>)> {
        let runtimes = self.workers.runtimes().iter();
        runtimes.map(|runtime| (runtime.clone(), self.start_proxy(runtime, tunnels))).collect()
    }

    /// Creates the proxy for the thread of `runtime`.
    fn start_proxy(&self, runtime: &Handle, tunnels: &Tunnels) -> Arc<Proxy> {
        let upstream = Upstream::new(self.config.limits.clone(), self.workers.runtimes().len());
        runtime.spawn(upstream.sweep());

        Arc::new(Proxy {
            table: self.table.clone(),
            limits: self.config.limits.clone(),
            trust: self.config.trust(),
            capacity: Arc::clone(&self.capacity),
            meters: Arc::clone(&self.meters),
            upstream,
            tunnels: tunnels.clone(),
            https: Https {
                certificates: Arc::clone(&self.certificates),
                redirects: self.redirects(),
            },
            access_log: self.access_log.clone(),
        })
    }

    fn redirects(&self) -> Vec<SecureListener> {
        if !self.config.redirects {
            return Vec::new();
        }
        self.listeners
            .iter()
            .filter(|bound| bound.entrance.tls.is_some())
            .map(|bound| SecureListener {
                pinned: bound.entrance.service.clone(),
                port: bound.address.port(),
            })
            .collect()
    }
}

fn check_buffer_dir(config: &GatewayConfig) -> Result<(), GatewayError> {
    let Some(dir) = &config.buffer_dir else { return Ok(()) };
    match tempfile::tempfile_in(dir) {
        // A full disk must not keep the gateway from serving small requests.
        Err(error) if error.kind() != std::io::ErrorKind::StorageFull => {
            let message = format!("failed to write in `buffer_dir` {}: {error}", dir.display());
            Err(GatewayError::Configured(message))
        }
        _ => Ok(()),
    }
}

fn new_id() -> GatewayId {
    GatewayId(format!("{:032x}", fastrand::u128(..)))
}

//! Connects instances to private networks, and keeps those networks in order while the agent runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    net::{TcpStream, lookup_host},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    links::Namespace,
    reconciler::{FOLDER, Reconciler},
    record::{self, Network},
    rules::{Settings, table_name},
    tools,
};
use crate::{
    config::{
        addresses::AddressRange,
        refusal::{Blame, Refusal},
    },
    host_info::{FLAGS_VARIABLE, HostInfo},
    state::journal::Instance,
};
use swell_sandbox::shim::{Isolation, ShimSpec};
use swell_session::Servers;
use swell_values::ids::DeploymentId;
use swell_wire::{
    names::{AddressBook, Names},
    task::messages::URL_VARIABLE,
};

/// Interval at which lost rules are restored, and ended networks removed.
const RECONCILE_EVERY: Duration = Duration::from_secs(2);
/// Interval and timeout for resolving the names of the servers.
const RESOLVE_EVERY: Duration = Duration::from_secs(30);
/// Time within which a gateway must accept a connection. It allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The private networks of one agent.
pub(crate) struct Networks {
    reconciler: Arc<Mutex<Reconciler>>,
    book: watch::Receiver<Arc<AddressBook>>,
    address: IpAddr,
}

/// Keeps a new network until its shim runs.
#[derive(Default)]
#[must_use]
pub(crate) struct Starting {
    _namespace: Option<Arc<Namespace>>,
}

impl Networks {
    /// Loads the networks that the previous agent left. Blocking.
    pub fn open(host: &HostInfo, book: watch::Receiver<Arc<AddressBook>>) -> Self {
        let settings = Settings {
            table: table_name(&host.tag),
            // `ip` accepts 31 bits, and people choose small numbers.
            group: (record::hash(&host.tag) >> 2) | (1 << 30),
            address: host.info.address,
            flag_port: host.flags.port,
            policy: host.confinement.policy.clone(),
        };
        let folder = host.confinement.layout.data_dir.join(FOLDER);
        let reconciler = Arc::new(Mutex::new(Reconciler::load(folder, settings)));
        Self { reconciler, book, address: host.info.address }
    }

    /// Prepares the network for `instance`, whose shim is about to start in `shim`, and adds it to
    /// `spec`. A rollout's task may also reach the instance at `checked`.
    pub async fn attach(
        &self,
        instance: &Instance,
        shim: &Path,
        spec: &mut ShimSpec,
        checked: Option<SocketAddr>,
    ) -> Result<Starting, Refusal> {
        let network = Network { checked, ..network_of(instance, shim) };
        if !instance.settings.settings.is_private() {
            self.unmap(network.ports).await;
            return Ok(Starting::default());
        }
        let Isolation::Process(process) = &mut spec.kind else {
            return without_isolation(instance, &network);
        };
        if self.address.is_ipv6() {
            let hint = "give the agent an IPv4 `address`, or write `network = \"host\"`";
            return Err(unavailable(instance, "this target has an IPv6 address", hint));
        }

        let added = self.locked(move |reconciler, book| {
            let added = reconciler.add(network, book)?;
            Ok((added, reconciler.record.range))
        });
        let (added, range) = added
            .await
            .map_err(|error| unavailable(instance, &error.to_string(), tools::REMEDY))?;

        process.network = Some(added.for_shim);
        if let Some(url) = spec.env.get_mut(FLAGS_VARIABLE)
            && !instance.settings.settings.env.contains_key(FLAGS_VARIABLE)
        {
            *url = url.replacen("127.0.0.1", &range.at(AddressRange::FLAGS).to_string(), 1);
        }
        if let Some(checked) = checked {
            let url = format!("http://{}:{}", range.at(AddressRange::CHECKED), checked.port());
            spec.env.insert(URL_VARIABLE.to_owned(), url);
        }
        Ok(Starting { _namespace: Some(added.namespace) })
    }

    /// Follows changes of names, and repairs the networks, until the future is dropped.
    pub async fn run(&self) {
        let mut book = self.book.clone();
        while !matches!(timeout(RECONCILE_EVERY, book.changed()).await, Ok(Err(_))) {
            self.reconcile().await;
            self.avoid_unreachable_gateways().await;
        }
    }

    /// Keeps the addresses of `servers` current for the rules, until the future is dropped.
    pub async fn follow_servers(&self, servers: &Servers) {
        loop {
            let mut addresses = BTreeSet::new();
            for url in servers.urls() {
                addresses.extend(resolve(&url).await.unwrap_or_default());
            }
            let stored = self.locked(move |reconciler, _| {
                reconciler.servers = addresses;
                Ok(())
            });
            log_failure(stored.await);
            sleep(RESOLVE_EVERY).await;
        }
    }

    /// Removes the networks whose commands have ended, and repairs the others.
    pub async fn reconcile(&self) {
        log_failure(self.locked(Reconciler::reconcile).await);
    }

    /// Ensures that no ended instance still gets the connections to `ports`.
    async fn unmap(&self, ports: BTreeMap<u16, u16>) {
        let unmapped = self.locked(move |reconciler, book| {
            let overlaps = |old: &Network| old.ports.keys().any(|port| ports.contains_key(port));
            if reconciler.record.networks.iter().any(overlaps) {
                reconciler.reconcile(book)?;
            }
            Ok(())
        });
        log_failure(unmapped.await);
    }

    async fn avoid_unreachable_gateways(&self) {
        let book = Arc::clone(&self.book.borrow());
        let unreachable = unreachable_listeners(&book.names).await;
        let avoided = self.locked(move |reconciler, book| {
            if reconciler.unreachable == unreachable {
                return Ok(());
            }
            reconciler.unreachable = unreachable;
            reconciler.reconcile(book)
        });
        log_failure(avoided.await);
    }

    /// Runs `work` where blocking is allowed, with the newest addresses.
    async fn locked<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Reconciler, &AddressBook) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let reconciler = Arc::clone(&self.reconciler);
        let book = self.book.clone();
        let done = tokio::task::spawn_blocking(move || {
            let mut reconciler = reconciler.lock();
            let newest = Arc::clone(&book.borrow());
            work(&mut reconciler, &newest)
        });
        done.await.map_err(io::Error::other)?
    }
}

/// The network that `instance` needs, still without an address.
fn network_of(instance: &Instance, shim: &Path) -> Network {
    let mut ports = BTreeMap::new();
    for (name, outer) in &instance.ports {
        ports.insert(*outer, instance.listening_port(name).unwrap_or(*outer));
    }

    let service = &instance.settings.settings;
    let hidden = if service.proxy.internal { service.traffic_port() } else { None };
    Network {
        internal_port: hidden.and_then(|name| instance.listening_port(name)),
        hidden_ports: service.hidden_ports().filter_map(|it| instance.listening_port(it)).collect(),
        published: service.publish.clone(),
        deployment: DeploymentId::new(&instance.release.pipeline, &instance.environment),
        team: instance.settings.settings.team.clone(),
        shim: shim.to_owned(),
        address: Ipv4Addr::UNSPECIFIED,
        ports,
        host_name: host_name(instance),
        checked: None,
    }
}

/// Workers register under their host name, so each instance has another one. But programs such as
/// RabbitMQ find their data by that name. A service with data therefore keeps its machine's, which
/// is unique as well, because a target runs only one instance of such a service.
fn host_name(instance: &Instance) -> String {
    if !instance.settings.settings.data.is_empty() && !instance.is_task() {
        return nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    }
    // A label of a host name has at most 63 bytes.
    format!("{:.50}-{:012x}", instance.service.as_str(), fastrand::u64(..1 << 48))
}

/// An agent that may run without isolation uses the host's network, if no port must be mapped.
fn without_isolation(instance: &Instance, network: &Network) -> Result<Starting, Refusal> {
    if network.ports.iter().any(|(outer, inner)| outer != inner) || !network.published.is_empty() {
        let hint = "run the agent as root, or write \"auto\" in `ports` and listen on $PORT";
        return Err(unavailable(instance, "this target has no isolation", hint));
    }
    tracing::warn!(deployment = %network.deployment, "no isolation, using the host's network");
    Ok(Starting::default())
}

fn unavailable(instance: &Instance, why: &str, hint: &str) -> Refusal {
    let reason = format!("failed to give {} a private network: {why}", instance.service);
    Refusal { blame: Blame::Target, ..Refusal::new(reason, hint) }
}

async fn resolve(url: &str) -> Option<Vec<IpAddr>> {
    let host = format!("{}:0", reqwest::Url::parse(url).ok()?.host_str()?);
    let found = timeout(RESOLVE_EVERY, lookup_host(host)).await.ok()?.ok()?;
    Some(found.map(|address| address.ip()).collect())
}

fn log_failure(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::error!(%error, "failed to update private networks");
    }
}

/// Tries one listener of each gateway that has an alternative, and returns all listeners of those
/// that do not answer. Servers notice a lost gateway later, and may be down themselves.
async fn unreachable_listeners(names: &Names) -> BTreeSet<SocketAddr> {
    let mut probes = JoinSet::new();
    for listeners in listeners_by_gateway(names) {
        let Some(first) = listeners.first().copied() else { continue };
        probes.spawn(async move {
            match timeout(CONNECT_TIMEOUT, TcpStream::connect(first)).await {
                Ok(Ok(_)) => BTreeSet::new(),
                _ => listeners,
            }
        });
    }

    let mut unreachable = BTreeSet::new();
    while let Some(listeners) = probes.join_next().await {
        unreachable.extend(listeners.unwrap_or_default());
    }
    unreachable
}

fn listeners_by_gateway(names: &Names) -> Vec<BTreeSet<SocketAddr>> {
    let destinations = names.deployments.values().flat_map(|own| own.values());
    let choices = destinations.flat_map(|destination| destination.ports.values());
    let all: BTreeSet<SocketAddr> =
        choices.filter(|addresses| addresses.len() > 1).flatten().copied().collect();

    let mut gateways = Vec::new();
    for (address, ports) in &names.gateway_ports {
        let is_own = |listener: &SocketAddr| {
            listener.ip() == *address && (ports.first..=ports.last).contains(&listener.port())
        };
        gateways.push(all.iter().copied().filter(is_own).collect());
    }
    gateways
}

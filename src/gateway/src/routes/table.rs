//! The gateway's routing table, indexed for fast lookups and swapped atomically.
//! `wire::routing::update` has the rules for which table may replace which.

use std::{
    collections::{BTreeSet, HashMap},
    net::SocketAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use arc_swap::ArcSwap;
use hyper::HeaderMap;
use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::watch, time::timeout_at};

use swell_analysis::Weight;
use swell_pipeline_file::{AssetGlobs, ProxySettings};
use swell_records::domain::Hosts;
use swell_values::{ids::ReleaseId, service::ServiceKey, units::Millis};
use swell_wire::{
    desired::StateVersion,
    routing::{
        table::{InstanceState, RouteTable, RoutesHash, ServiceRoute},
        update::{RouteUpdate, UpdateError},
    },
};

use super::names::Names;
use crate::{
    clock::now_ms,
    instances::{
        balance::{Candidate, Choice, Place},
        endpoint::{Endpoint, InFlight},
        gap::Gap,
        pools::{Pools, Wanted},
        retry::RetryBudget,
    },
    recording::Recorder,
    split::{
        trial::{Assignment, LiveTrial},
        visitor::Visitor,
    },
    telemetry::measure::{Meters, unix_second},
};

/// Maximum number of hosts listed in the response to a request for an unknown host.
const EXAMPLES_MAX: usize = 10;

/// Interval between scans for releases without requests, in seconds.
const FORGET_EVERY: u64 = 60;

/// A service's route, prepared for serving requests.
#[derive(Debug)]
pub struct LiveService {
    pub key: ServiceKey,
    /// The service's `proxy` section of the pipeline file.
    pub proxy: ProxySettings,
    pub asset_globs: Option<AssetGlobs>,
    pub has_several_releases: bool,
    /// Whether the new release of its split has a share of the users, at any gateway.
    new_has_users: bool,
    /// Instances that take new requests.
    pub pools: Pools,
    /// Set from the drain of its last instance until another one serves.
    pub gap: Option<Arc<Gap>>,
    /// The new release of its split, and that release's weight at this gateway.
    pub weight: Option<(ReleaseId, Weight)>,
    pub trial: Option<Arc<LiveTrial>>,
    pub budget: Arc<RetryBudget>,
    /// Set once the current table no longer contains this version of the service.
    is_replaced: AtomicBool,
}

impl LiveService {
    /// Chooses an instance that may have an asset which the releases in `lacking` do not have.
    ///
    /// A new release without users is never asked. It is either unpublished or rolled back.
    pub fn pick_for_asset(
        &self,
        lacking: &[Arc<ReleaseId>],
        tried: &[SocketAddr],
    ) -> Option<&Arc<Candidate>> {
        if !self.has_several_releases {
            return None;
        }

        let is_fuse_blown = self.trial.as_ref().is_some_and(|trial| trial.is_fuse_blown());
        let may_ask_new = self.new_has_users && !is_fuse_blown;
        let choice = Choice { tried, affinity: None, now_ms: now_ms() };
        self.pools.pick_any(choice, |other| {
            (may_ask_new || !other.is_new) && !lacking.contains(&other.release)
        })
    }

    /// Whether the current table has another version of this service, or none.
    pub fn is_replaced(&self) -> bool {
        self.is_replaced.load(SeqCst)
    }

    fn assign(&self, visitor: &mut Visitor, headers: &HeaderMap) -> Assignment {
        let Some(trial) = &self.trial else {
            return Assignment { wanted: self.pools.settled(), judged: None };
        };
        let (wanted, user) = trial.assign(visitor, headers);
        Assignment { wanted, judged: user.map(|user| (Arc::clone(trial), user)) }
    }
}

/// A routing table, indexed for lookups.
#[derive(Debug, Clone, Default)]
pub struct LiveTable {
    pub state_version: StateVersion,
    pub hash: RoutesHash,
    /// The first hosts that are served, followed by `…` if there are more than [`EXAMPLES_MAX`].
    /// `None` unless the gateway serves all environments, as for `swell dev`.
    pub examples: Option<Vec<String>>,
    by_key: imbl::HashMap<ServiceKey, Arc<LiveService>>,
    trials: imbl::HashMap<ServiceKey, Arc<LiveTrial>>,
    pub names: Names,
}

impl LiveTable {
    /// Looks up a service by name.
    pub fn service(&self, key: &ServiceKey) -> Option<&Arc<LiveService>> {
        self.by_key.get(key)
    }

    /// Whether any path of `host` is served.
    pub fn serves(&self, host: &str) -> bool {
        self.names.sites_of(host).is_some()
            || self.names.spelled_by(host).is_some_and(|key| self.by_key.contains_key(&key))
    }

    /// Returns all services, in no order.
    pub fn services(&self) -> impl Iterator<Item = &Arc<LiveService>> {
        self.by_key.values()
    }

    /// Returns the splits that are on trial, in no order. Other services cost nothing here.
    pub fn trials(&self) -> impl Iterator<Item = &Arc<LiveTrial>> {
        self.trials.values()
    }

    /// Replaces or removes a service. Returns whether that added or removed a host.
    fn set(&mut self, key: &ServiceKey, service: Option<Arc<LiveService>>) -> bool {
        let changes_hosts = self.names.settings.exposes(&key.environment)
            && self.by_key.get(key).is_some() != service.is_some();
        self.names.note_environment(&key.environment);

        match service.as_ref().and_then(|service| service.trial.clone()) {
            Some(trial) => self.trials.insert(key.clone(), trial),
            None => self.trials.remove(key),
        };
        match service {
            Some(service) => self.by_key.insert(key.clone(), service),
            None => self.by_key.remove(key),
        };
        changes_hosts
    }
}

/// A handle to the current table. Cheap to clone, and all clones share the same table.
#[derive(Debug, Clone)]
pub struct TableHandle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    live: ArcSwap<LiveTable>,
    place: Place,
    meters: Arc<Meters>,
    recorder: Recorder,
    /// Locked while an update is applied, so that two never race.
    source: Mutex<Source>,
    state_version: watch::Sender<StateVersion>,
}

/// The data from which the current table was built.
#[derive(Debug, Default)]
struct Source {
    routes: RouteTable,
    endpoints: Endpoints,
    /// Number of endpoints above which those without an instance are removed.
    endpoints_max: usize,
    /// When releases without requests were last removed, in seconds since 1970.
    forgotten_at: u64,
    unsaved: Option<Unsaved>,
}

/// The services that changed since the routes were last taken for saving.
#[derive(Debug)]
struct Unsaved {
    since: StateVersion,
    services: BTreeSet<ServiceKey>,
}

impl TableHandle {
    /// An empty table of the default state version, for a gateway at `place` that serves `hosts`.
    pub fn new(place: Place, hosts: Hosts, meters: Arc<Meters>) -> Self {
        let examples = examples(&hosts, &RouteTable::default());
        let live = ArcSwap::from_pointee(LiveTable {
            examples,
            names: Names::new(hosts),
            ..LiveTable::default()
        });
        let (state_version, _) = watch::channel(StateVersion::default());
        let recorder = Recorder::default();
        let source = Mutex::default();
        Self(Arc::new(Shared { live, place, meters, recorder, source, state_version }))
    }

    /// Applies the complete `update` atomically. Every request that has no instance yet uses the
    /// new table, and requests in flight keep their instance.
    ///
    /// This takes about a microsecond per instance of the changed services, regardless of the other
    /// services. With thousands of instances, call it where blocking is allowed.
    ///
    /// # Errors
    /// When the update does not fit the current table. The table then stays unchanged.
    pub fn update(&self, update: RouteUpdate) -> Result<(), UpdateError> {
        let mut source = self.source();
        // Domains change rarely, and are saved with the whole table.
        let is_whole = update.from.is_none() || update.sites.is_some();
        let changed = source.routes.update(update)?;
        let before = self.0.live.load_full();
        let mut live = LiveTable::clone(&before);
        let mut has_other_hosts = false;
        for key in &changed {
            let route = source.routes.services().get(key).map(Arc::clone);
            let service = route
                .map(|route| self.compile(key, &route, live.service(key), &mut source.endpoints));
            has_other_hosts |= live.set(key, service);
        }

        live.names.set_sites(source.routes.sites());
        live.state_version = source.routes.state_version;
        live.hash = source.routes.hash();
        if has_other_hosts {
            live.examples = examples(&live.names.settings, &source.routes);
        }

        let state_version = live.state_version;
        self.0.live.store(Arc::new(live));
        for service in changed.iter().filter_map(|key| before.service(key)) {
            service.is_replaced.store(true, SeqCst);
        }
        drop(before);
        source.note_unsaved(changed, is_whole);
        source.forget_unused(&self.0.meters);
        drop(source);
        self.0.state_version.send_replace(state_version);
        Ok(())
    }

    /// Applies a whole table, in the same way as [`TableHandle::update`].
    ///
    /// # Errors
    /// When the current table is newer. It then stays unchanged.
    pub fn apply(&self, table: &RouteTable) -> Result<(), UpdateError> {
        self.update(RouteUpdate::snapshot(table))
    }

    /// Returns a copy of the current routes.
    pub fn routes(&self) -> RouteTable {
        self.source().routes.clone()
    }

    /// Returns a copy of the current routes for saving. [`TableHandle::changes_to_save`] reports
    /// changes from this point on.
    pub fn routes_to_save(&self) -> RouteTable {
        let mut source = self.source();
        source.unsaved =
            Some(Unsaved { since: source.routes.state_version, services: BTreeSet::new() });
        source.routes.clone()
    }

    /// Returns the changes since the last call of this method or of
    /// [`TableHandle::routes_to_save`]. Returns `None` if the whole table must be saved: before the
    /// first call of `routes_to_save`, and after a snapshot or new sites were applied.
    pub fn changes_to_save(&self) -> Option<RouteUpdate> {
        let mut source = self.source();
        let Unsaved { since, services } = source.unsaved.take()?;
        let to = source.routes.state_version;
        source.unsaved = Some(Unsaved { since: to, services: BTreeSet::new() });
        let (present, removed): (BTreeSet<_>, _) =
            services.into_iter().partition(|key| source.routes.services().contains_key(key));
        let route = |key: ServiceKey| {
            source.routes.services().get(&key).map(|route| (key, Arc::clone(route)))
        };
        let services = present.into_iter().filter_map(route).collect();
        let hash = source.routes.hash();
        Some(RouteUpdate {
            from: Some(since),
            to,
            hash,
            services,
            removed,
            sites: None,
            more: false,
        })
    }

    fn source(&self) -> MutexGuard<'_, Source> {
        self.0.source.lock()
    }

    /// Returns the current table.
    pub fn load(&self) -> arc_swap::Guard<Arc<LiveTable>> {
        self.0.live.load()
    }

    /// State version of the current table, or the default if none has been applied.
    pub fn state_version(&self) -> StateVersion {
        self.load().state_version
    }

    /// The counts of this gateway's requests.
    pub fn meters(&self) -> &Meters {
        &self.0.meters
    }

    /// The requests that this gateway keeps for rehearsals.
    pub(crate) fn recorder(&self) -> &Recorder {
        &self.0.recorder
    }

    /// Assigns a request using the current table, chooses an instance, and counts the request as in
    /// flight there. Returns no instance if the service is gone or no instance may serve the
    /// request. Updates `service` to its current version.
    pub fn begin(
        &self,
        service: &mut Arc<LiveService>,
        visitor: &mut Visitor,
        headers: &HeaderMap,
        tried: &[SocketAddr],
    ) -> (Assignment, Option<(Arc<Candidate>, InFlight)>) {
        let mut assignment = Assignment { wanted: Wanted::Old, judged: None };
        let instance = self.begin_with(service, |service| {
            let affinity = service.proxy.affinity.then(|| visitor.pin(headers));
            assignment = service.assign(visitor, headers);
            service.pools.pick(assignment.wanted, Choice { tried, affinity, now_ms: now_ms() })
        });
        (assignment, instance)
    }

    /// Like [`TableHandle::begin`], but `choose` picks the instance.
    ///
    /// A caller may apply a table that omits an instance, and then see [`Endpoint::in_flight`]
    /// reach zero. From then on, no request will reach that instance. This holds because a request
    /// that chose from the previous table is counted first, then checks for a newer table, and
    /// chooses again if there is one.
    pub fn begin_with(
        &self,
        service: &mut Arc<LiveService>,
        mut choose: impl FnMut(&LiveService) -> Option<&Arc<Candidate>>,
    ) -> Option<(Arc<Candidate>, InFlight)> {
        loop {
            let instance = choose(service)
                .map(|candidate| (Arc::clone(candidate), candidate.endpoint.begin()));
            if !service.is_replaced() {
                return instance;
            }
            let current = Arc::clone(self.load().service(&service.key)?);
            // The request was admitted before the service was hidden, so it may be a stranger's.
            if current.proxy.internal && !service.proxy.internal {
                return None;
            }
            *service = current;
        }
    }

    /// Waits until `service` has left its gap, for at most `timeout` from the start of that gap.
    /// Returns whether it has. Returns `false` at once if there is no gap, or no place to wait.
    pub async fn wait_out_gap(&self, service: &LiveService, timeout: Millis) -> bool {
        let Some(gap) = &service.gap else { return false };
        let Some(_place) = gap.enter() else { return false };
        let mut updates = self.watch();
        let has_ended = |_: &StateVersion| {
            self.load().service(&service.key).is_none_or(|current| current.gap.is_none())
        };
        timeout_at(gap.deadline(timeout), updates.wait_for(has_ended)).await.is_ok()
    }

    /// Counts the requests and tunnels at this address, whether it still takes new ones or not.
    #[cfg(test)]
    pub fn in_flight(&self, address: SocketAddr) -> usize {
        let source = self.source();
        std::sync::atomic::fence(SeqCst);
        source
            .endpoints
            .get(&address)
            .and_then(|(endpoint, _)| endpoint.upgrade())
            .map_or(0, |endpoint| endpoint.in_flight())
    }

    /// Subscribes to the state version of the current table.
    pub fn watch(&self) -> watch::Receiver<StateVersion> {
        self.0.state_version.subscribe()
    }

    /// Prepares a service for serving requests. `before` is the version that it replaces.
    fn compile(
        &self,
        key: &ServiceKey,
        route: &ServiceRoute,
        before: Option<&Arc<LiveService>>,
        endpoints: &mut Endpoints,
    ) -> Arc<LiveService> {
        let budget = before.map(|before| Arc::clone(&before.budget));
        let budget = budget.unwrap_or_else(|| Arc::new(RetryBudget::new(now_ms())));
        let split = route.split.as_deref();
        let region = self.0.place.region.as_str();
        let earlier_trial = before.and_then(|before| before.trial.as_deref());
        let gap = Gap::of(route, before.and_then(|before| before.gap.as_ref()));
        // A route has the settings of its instances. Without any, waiting requests keep the last.
        let mut proxy = match before {
            Some(before) if gap.is_some() => before.proxy.clone(),
            _ => route.proxy.clone(),
        };
        proxy.internal |= route.proxy.internal;
        Arc::new(LiveService {
            key: key.clone(),
            asset_globs: match before {
                Some(before) if before.proxy.assets == proxy.assets => before.asset_globs.clone(),
                _ => proxy.asset_globs(),
            },
            proxy,
            gap,
            has_several_releases: route.releases.len() > 1,
            new_has_users: split.is_some_and(|split| split.weight() > Weight::ZERO),
            pools: self.pools(key, route, endpoints),
            weight: split.map(|split| (split.new.clone(), split.at_gateway(region).shares.weight)),
            trial: split
                .and_then(|split| LiveTrial::of(key, split, region, earlier_trial, &self.0.meters))
                .map(Arc::new),
            budget,
            is_replaced: AtomicBool::new(false),
        })
    }

    fn pools(&self, key: &ServiceKey, route: &ServiceRoute, endpoints: &mut Endpoints) -> Pools {
        let mut serving = Vec::new();
        for (release, instances) in &route.releases {
            let is_new = route.split.as_ref().is_some_and(|split| split.new == *release);
            let meter = self.0.meters.of(key, release);
            let shared = Arc::new(release.clone());
            for instance in
                instances.iter().filter(|instance| instance.state == InstanceState::Serving)
            {
                let Some(endpoint) = endpoint_at(instance.address, release, endpoints) else {
                    tracing::warn!(target_name = %instance.target, address = %instance.address, "instance ignored, its address is not valid in a URI");
                    continue;
                };
                let release = Arc::clone(&shared);
                let meter = Arc::clone(&meter);
                serving.push((
                    instance,
                    Arc::new(Candidate {
                        release,
                        endpoint,
                        meter,
                        is_lost: instance.is_lost,
                        is_new,
                    }),
                ));
            }
        }
        Pools::new(&serving, route, &self.0.place)
    }
}

impl Source {
    fn note_unsaved(&mut self, changed: BTreeSet<ServiceKey>, is_whole: bool) {
        match &mut self.unsaved {
            Some(unsaved) if !is_whole => unsaved.services.extend(changed),
            unsaved => *unsaved = None,
        }
    }

    /// Removes endpoints without an instance and releases without requests. Does so only
    /// occasionally, because it scans all of them.
    fn forget_unused(&mut self, meters: &Meters) {
        if self.endpoints.len() > self.endpoints_max {
            self.endpoints.retain(|_, (endpoint, _)| endpoint.strong_count() > 0);
            self.endpoints_max = 2 * self.endpoints.len();
        }
        let now = unix_second();
        if now.saturating_sub(self.forgotten_at) >= FORGET_EVERY {
            meters.forget_unused(now);
            self.forgotten_at = now;
        }
    }
}

/// Returns the host names of some services, for answers to requests for unknown ones.
fn examples(hosts: &Hosts, routes: &RouteTable) -> Option<Vec<String>> {
    let prefixes = routes
        .services()
        .keys()
        .filter(|key| hosts.exposes(&key.environment))
        .map(|key| format!("{}.localhost", key.host_prefix()));
    let mut served = hosts.named.keys().map(ToString::to_string).chain(prefixes);
    let mut examples: Vec<String> = served.by_ref().take(EXAMPLES_MAX).collect();
    examples.extend(served.next().map(|_| "…".to_owned()));
    hosts.all_environments.then_some(examples)
}

/// Endpoints by address, each with the release last seen there. When the release changes, the
/// endpoint's failure history is reset.
type Endpoints = HashMap<SocketAddr, (Weak<Endpoint>, ReleaseId)>;

fn endpoint_at(
    address: SocketAddr,
    release: &ReleaseId,
    endpoints: &mut Endpoints,
) -> Option<Arc<Endpoint>> {
    if let Some((known, seen)) = endpoints.get_mut(&address)
        && let Some(endpoint) = known.upgrade()
    {
        if seen != release {
            *seen = release.clone();
            endpoint.forget_failures();
        }
        return Some(endpoint);
    }
    let endpoint = Arc::new(Endpoint::new(address)?);
    endpoints.insert(address, (Arc::downgrade(&endpoint), release.clone()));
    Some(endpoint)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

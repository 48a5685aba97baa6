//! Tracks which routes one gateway has, and decides what to send it next. Only one update is in
//! flight at a time, so a slow gateway gets a single update with everything that changed meanwhile.
//! This module uses neither connections nor clocks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use roaring::RoaringBitmap;

use swell_records::{
    domain::{InternalSites, Sites},
    rollout::Split,
};
use swell_values::{
    digest::Digest,
    service::{ServedServices, ServiceKey},
};
use swell_wire::{
    desired::StateVersion,
    routing::{
        messages::GatewayHello,
        table::{InstanceState, RoutesHash, ServiceHash, ServiceRoute},
        update::RouteUpdate,
    },
};

use super::{
    inherited::{self, HeldRoutes},
    projection::{Candidate, Routes},
};

/// Maximum number of a service's instances that one gateway is sent. Each gateway gets a different
/// subset.
///
/// The limit covers all releases together, so a wave's share of the requests equals its share of
/// the targets. While traffic is split, the limit applies to each arm.
pub const INSTANCES_MAX: usize = 200;

/// Maximum number of those instances that are in other zones, as long as the gateway's own zone has
/// enough. They take over if its zone fails.
const OTHER_ZONES_MAX: usize = 50;

/// Number of instances up to which a service with affinity is sent whole. Gateways agree on a
/// user's instance only if they choose among the same ones.
const AFFINITY_INSTANCES_MAX: usize = 4000;

/// The first protocol version whose gateways know the `timeout` in [`ServiceRoute::proxy`]. An
/// older gateway would drop the field, and then refuse all routes for their hash.
const PROXY_TIMEOUT_SINCE: u16 = 13;

/// The next action for a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The gateway is up to date, or has not acknowledged the last update.
    Wait,
    /// Send this update.
    Send(RouteUpdate),
    /// The gateway has newer routes than this server, which must not send it anything.
    Stale,
}

/// State of one gateway's routes.
#[derive(Debug)]
pub struct GatewayRoutes {
    name: String,
    serves: ServedServices,
    subset: Subset,
    knows_proxy_timeout: bool,
    /// The gateway's own routes to detached deployments.
    inherited: HeldRoutes,
    /// The internal ports and the targets that it had with those routes.
    inherited_internal: InternalSites,
    /// State version and hash of the table that the gateway claims to have. `None` once that table
    /// has been compared with the routes.
    claimed: Option<(StateVersion, RoutesHash)>,
    /// Hashes of the services that the gateway will have once it has applied all updates sent so
    /// far.
    services: BTreeMap<ServiceKey, ServiceHash>,
    /// Hash of the domains and maintenance pages that it will then have.
    sites: ServiceHash,
    hash: RoutesHash,
    /// State version of that table.
    sent: StateVersion,
    is_acknowledged: bool,
    /// The state version at which `services` was last compared with the routes.
    compared: StateVersion,
    /// The state version up to which the gateway's active table is current.
    in_force: StateVersion,
    /// State version of the table on the gateway's disk, if there is one.
    saved: Option<StateVersion>,
    applied_routes: StateVersion,
}

impl GatewayRoutes {
    /// A gateway whose session begins with `hello`.
    pub fn new(hello: &GatewayHello) -> Self {
        Self {
            name: hello.name.clone(),
            serves: hello.serves.clone(),
            subset: Subset::new(hello),
            knows_proxy_timeout: hello.version >= PROXY_TIMEOUT_SINCE,
            inherited: HeldRoutes::new(),
            inherited_internal: InternalSites::default(),
            claimed: Some((hello.state_version, hello.hash)),
            services: BTreeMap::new(),
            sites: ServiceHash::of_sites(&Sites::default()),
            hash: RoutesHash::default(),
            sent: hello.state_version,
            is_acknowledged: true,
            compared: StateVersion::default(),
            in_force: hello.state_version,
            saved: hello.saved,
            applied_routes: hello.oldest(),
        }
    }

    /// Lets the gateway keep those of `inherited` that lead to detached deployments.
    pub fn holding(self, inherited: HeldRoutes) -> Self {
        Self { inherited, ..self }
    }

    /// Lets the gateway keep the internal ports of detached deployments.
    pub fn holding_internal(self, inherited_internal: InternalSites) -> Self {
        Self { inherited_internal, ..self }
    }

    /// The route that this gateway should have to `service`.
    fn route(&self, routes: &Routes, service: &ServiceKey) -> Option<ServiceRoute> {
        let mut reported = self.subset.route(routes, service);
        if !self.knows_proxy_timeout
            && let Some(route) = &mut reported
        {
            route.proxy.timeout = None;
        }

        match self.inherited.get(service) {
            Some(inherited) if routes.detachment(service).is_some() => {
                Some(inherited::complete(routes, service, reported.unwrap_or_default(), inherited))
            }
            _ => reported,
        }
    }

    /// Compares what the gateway holds with `routes`.
    pub fn next(&mut self, routes: &Routes) -> Step {
        let now = routes.state_version();
        if now < self.sent {
            return Step::Stale;
        }
        if !self.is_acknowledged {
            return Step::Wait;
        }

        let step = match self.claimed {
            Some((state_version, hash)) => self.begin(routes, state_version, hash),
            None => self.compare(routes),
        };
        self.compared = now;
        self.inherited.retain(|service, _| routes.detachment(service).is_some());
        if step == Step::Wait {
            self.in_force = now;
        }
        self.advance();
        step
    }

    /// Records that the gateway routes by the table of this state version. Returns whether that
    /// confirms an update.
    pub fn acknowledge(&mut self, state_version: StateVersion) -> bool {
        let confirms = state_version == self.sent && !self.is_acknowledged;
        if confirms {
            self.is_acknowledged = true;
            self.in_force = self.compared;
            self.advance();
        }
        confirms
    }

    /// Records that the gateway has saved the table of this state version to its disk.
    pub fn saved(&mut self, state_version: StateVersion) {
        self.saved = Some(state_version);
        self.advance();
    }

    /// Advances `applied_routes`. The active table counts only once it is also saved, because until
    /// then a restart would bring back the older table on the disk.
    fn advance(&mut self) {
        let durable = self
            .saved
            .filter(|saved| *saved != self.sent)
            .map_or(self.in_force, |saved| saved.min(self.in_force));
        self.applied_routes = self.applied_routes.max(durable);
    }

    /// Handles the gateway's request for the whole table.
    pub fn start_over(&mut self) {
        // No table has this state version, so the whole table is sent even if the hash matches.
        self.claimed = Some((StateVersion::default(), RoutesHash::default()));
        self.is_acknowledged = true;
    }

    /// State version of the table that the gateway will have once it has applied all updates sent
    /// so far.
    pub fn sent(&self) -> StateVersion {
        self.sent
    }

    /// Whether the gateway was sent a route to `service`.
    pub fn has_service(&self, service: &ServiceKey) -> bool {
        self.services.contains_key(service)
    }

    /// Whether the gateway has yet to acknowledge the last update.
    pub fn is_unacknowledged(&self) -> bool {
        !self.is_acknowledged
    }

    /// The state version up to which the gateway has durably applied the routes. Changes that do
    /// not affect the gateway count as applied. If the gateway had no table, the first one that it
    /// is sent counts as applied, because it cannot route by anything older.
    pub fn applied_routes(&self) -> StateVersion {
        self.applied_routes
    }

    /// Whether the gateway's table has been compared with the routes. Until then, the table may
    /// come from a state that was lost.
    pub fn is_compared(&self) -> bool {
        self.claimed.is_none()
    }

    /// Whether the gateway has durably applied all routes as of the last comparison.
    pub fn is_confirmed(&self) -> bool {
        self.is_acknowledged && self.is_compared() && self.applied_routes == self.compared
    }

    /// Checks whether the gateway has the current table. If not, it is sent the whole table.
    fn begin(&mut self, routes: &Routes, state_version: StateVersion, claimed: RoutesHash) -> Step {
        let mut services = BTreeMap::new();
        self.services = BTreeMap::new();
        self.hash = RoutesHash::default();
        self.sites = ServiceHash::of_sites(&Sites::default());
        let sites = self.changed_sites(routes);

        let keys: BTreeSet<&ServiceKey> = routes.services().chain(self.inherited.keys()).collect();
        for key in keys.into_iter().filter(|key| self.serves.contains(key)) {
            let Some(route) = self.route(routes, key) else { continue };
            let hash = route.hash(key);
            self.hash.add(hash);
            self.services.insert(key.clone(), hash);
            services.insert(key.clone(), Arc::new(route));
        }

        self.claimed = None;
        let now = routes.state_version();
        if self.in_force == StateVersion::default() {
            self.in_force = now;
            self.applied_routes = now;
        }
        if self.hash == claimed && state_version.cluster == now.cluster {
            return Step::Wait;
        }

        self.send(RouteUpdate {
            from: None,
            to: now,
            hash: self.hash,
            services,
            removed: BTreeSet::new(),
            sites,
            more: false,
        })
    }

    /// Finds what changed since the last comparison.
    fn compare(&mut self, routes: &Routes) -> Step {
        let now = routes.state_version();
        let is_same_log = now.cluster == self.compared.cluster && now.index >= self.compared.index;
        let changed = if is_same_log { routes.changed_since(self.compared.index) } else { None };
        let known = || routes.services().chain(self.services.keys()).cloned().collect();
        let mut changed: BTreeSet<ServiceKey> =
            changed.map_or_else(known, |changed| changed.into_iter().cloned().collect());

        changed.extend(self.inherited.keys().cloned());
        let are_sites_current = is_same_log
            && self.inherited_internal.is_empty()
            && routes.sites_changed_at() <= self.compared.index;
        let sites = if are_sites_current { None } else { self.changed_sites(routes) };
        let mut update = RouteUpdate {
            from: Some(self.sent),
            to: now,
            hash: self.hash,
            services: BTreeMap::new(),
            removed: BTreeSet::new(),
            sites,
            more: false,
        };
        for key in changed.into_iter().filter(|key| self.serves.contains(key)) {
            let route = self.route(routes, &key);
            let before = self.services.get(&key).copied();
            let hash = route.as_ref().map(|route| route.hash(&key));
            if before == hash {
                continue;
            }
            if let Some(before) = before {
                self.hash.remove(before);
            }
            if let Some(hash) = hash {
                self.hash.add(hash);
            }
            let Some((route, hash)) = route.zip(hash) else {
                self.services.remove(&key);
                update.removed.insert(key);
                continue;
            };
            self.services.insert(key.clone(), hash);
            update.services.insert(key, Arc::new(route));
        }
        let is_unchanged =
            update.services.is_empty() && update.removed.is_empty() && update.sites.is_none();
        if is_unchanged && now.cluster == self.sent.cluster {
            return Step::Wait;
        }
        self.send(RouteUpdate { hash: self.hash, ..update })
    }

    /// Returns the gateway's sites if they have changed, and counts them as sent.
    fn changed_sites(&mut self, routes: &Routes) -> Option<Arc<Sites>> {
        self.inherited_internal.services.retain(|service, _| routes.detachment(service).is_some());
        let sites = routes.sites.of_gateway(&self.name, &self.serves, &self.inherited_internal);
        let before = std::mem::replace(&mut self.sites, ServiceHash::of_sites(&sites));
        self.hash.remove(before);
        self.hash.add(self.sites);
        (before != self.sites).then(|| Arc::new(sites))
    }

    fn send(&mut self, update: RouteUpdate) -> Step {
        self.sent = update.to;
        self.is_acknowledged = false;
        Step::Send(update)
    }
}

/// Chooses which instances of a large service a gateway is sent. Rendezvous hashing keeps the
/// choice stable while the instances exist, and gives each gateway a different subset.
#[derive(Debug)]
struct Subset {
    seed: u64,
    region: String,
    zone: String,
}

impl Subset {
    fn new(hello: &GatewayHello) -> Self {
        let digest = Digest::of(hello.gateway.0.as_bytes()).0;
        let region = hello.region.clone();
        let zone = hello.zone.clone();
        Self { seed: u64::from_le_bytes(std::array::from_fn(|byte| digest[byte])), region, zone }
    }

    fn route(&self, routes: &Routes, service: &ServiceKey) -> Option<ServiceRoute> {
        routes.route(service, |instances, route| match &route.split {
            _ if route.proxy.affinity && instances.len() <= AFFINITY_INSTANCES_MAX => {}
            Some(split) if instances.len() > INSTANCES_MAX => {
                self.choose_for_each_arm(instances, split)
            }
            _ => self.choose(instances),
        })
    }

    /// Chooses separately among the new release's instances, and among the old release's instances
    /// on unchanged targets. It also takes the old instances that run beside a chosen new one, so
    /// that the gateway has a control group on the same hosts.
    fn choose_for_each_arm(&self, instances: &mut Vec<Candidate<'_>>, split: &Split) {
        let serving =
            instances.drain(..).filter(|instance| instance.state == InstanceState::Serving);
        let (mut new, old): (Vec<_>, Vec<_>) =
            serving.partition(|instance| *instance.release == split.new);
        let targets = |instances: &[Candidate<'_>]| {
            RoaringBitmap::from_iter(instances.iter().map(|instance| instance.target))
        };
        let changed = targets(&new);
        let (mut paired, mut rest): (Vec<_>, Vec<_>) =
            old.into_iter().partition(|instance| changed.contains(instance.target));
        self.choose(&mut new);
        self.choose(&mut rest);

        let chosen = targets(&new);
        paired.retain(|instance| chosen.contains(instance.target));
        instances.extend(new.into_iter().chain(paired).chain(rest));
        instances.sort_by_key(|instance| (instance.release, instance.target));
    }

    /// Whether `instance` is in the gateway's zone and region. Only those of the two that the
    /// gateway has declared are compared.
    fn is_near(&self, instance: &Candidate<'_>) -> bool {
        let fits = |own: &str, other: &str| own.is_empty() || own == other;
        !(self.zone.is_empty() && self.region.is_empty())
            && fits(&self.zone, instance.zone())
            && fits(&self.region, instance.region())
    }

    fn choose(&self, instances: &mut Vec<Candidate<'_>>) {
        if instances.len() <= INSTANCES_MAX {
            return;
        }
        instances.retain(|instance| instance.state == InstanceState::Serving);
        let (mut near, mut far): (Vec<_>, Vec<_>) =
            instances.drain(..).partition(|instance| self.is_near(instance));
        let far_count =
            far.len().min(OTHER_ZONES_MAX.max(INSTANCES_MAX.saturating_sub(near.len())));
        self.keep_first(&mut near, INSTANCES_MAX - far_count);
        self.keep_first(&mut far, far_count);
        instances.extend(near.into_iter().chain(far));
        instances.sort_by_key(|instance| (instance.release, instance.target));
    }

    /// Keeps the `count` instances with the lowest scores, without a full sort. At least one
    /// instance of each release is kept, so that a canary gets requests. That instance is not a
    /// lost one if possible, so that a retry has somewhere to go.
    fn keep_first(&self, instances: &mut Vec<Candidate<'_>>, count: usize) {
        if count < instances.len() {
            let lowest = |of_release: &[Candidate<'_>]| {
                of_release
                    .iter()
                    .map(|instance| (instance.standing.is_lost(), self.score(instance)))
                    .min()
            };
            let releases = instances.chunk_by(|one, next| one.release == next.release);
            let firsts: Vec<u64> = releases.filter_map(lowest).map(|(_, score)| score).collect();
            instances.select_nth_unstable_by_key(count, |instance| {
                let score = self.score(instance);
                (!firsts.contains(&score), score, instance.address)
            });
            instances.truncate(count);
        }
    }

    /// The finalizer of SplitMix64 (Steele, Lea, Flood 2014) over gateway and instance. The
    /// instances of one target differ, so that a gateway does not depend on a few machines.
    fn score(&self, instance: &Candidate<'_>) -> u64 {
        let number = (u64::from(instance.ordinal) << 32) | u64::from(instance.target);
        let mut mixed = self.seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

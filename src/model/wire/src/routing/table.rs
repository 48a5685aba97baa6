//! The route table, which servers derive from state and which gateways use to route requests.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use serde::{Deserialize, Serialize};
use swell_pipeline_file::ProxySettings;
use swell_records::{domain::Sites, rollout::Split};
use swell_values::{
    digest::Digest,
    ids::{ReleaseId, TargetName},
    service::ServiceKey,
};

use crate::desired::StateVersion;

/// The routes of all services of a gateway. Versions of a table share their unchanged routes in
/// memory.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "TableParts")]
pub struct RouteTable {
    /// Version of the state that the table was derived from.
    pub state_version: StateVersion,
    services: BTreeMap<ServiceKey, Arc<ServiceRoute>>,
    #[serde(skip_serializing_if = "Sites::is_empty")]
    sites: Arc<Sites>,
    #[serde(skip_serializing)]
    hash: RoutesHash,
}

#[derive(Deserialize)]
struct TableParts {
    state_version: StateVersion,
    services: BTreeMap<ServiceKey, Arc<ServiceRoute>>,
    #[serde(default)]
    sites: Arc<Sites>,
}

impl From<TableParts> for RouteTable {
    fn from(parts: TableParts) -> Self {
        let mut table = Self::new(parts.state_version, parts.services);
        table.set_sites(parts.sites);
        table
    }
}

impl RouteTable {
    /// A table of these services.
    pub fn new(
        state_version: StateVersion,
        services: impl IntoIterator<Item = (ServiceKey, Arc<ServiceRoute>)>,
    ) -> Self {
        let mut table = Self { state_version, ..Self::default() };
        for (key, route) in services {
            table.insert(key, route);
        }
        table
    }

    /// Services by name.
    pub fn services(&self) -> &BTreeMap<ServiceKey, Arc<ServiceRoute>> {
        &self.services
    }

    /// The domains and maintenance pages.
    pub fn sites(&self) -> &Arc<Sites> {
        &self.sites
    }

    /// Replaces the domains and maintenance pages, and returns the previous ones.
    pub fn set_sites(&mut self, sites: Arc<Sites>) -> Arc<Sites> {
        self.hash.remove(ServiceHash::of_sites(&self.sites));
        self.hash.add(ServiceHash::of_sites(&sites));
        std::mem::replace(&mut self.sites, sites)
    }

    /// Hash of the routes without their state version.
    pub fn hash(&self) -> RoutesHash {
        self.hash
    }

    /// Adds a service or replaces it.
    pub fn insert(&mut self, key: ServiceKey, route: Arc<ServiceRoute>) {
        self.remove(&key);
        self.hash.add(route.hash(&key));
        self.services.insert(key, route);
    }

    /// Removes a service and returns its route, if it is there.
    pub fn remove(&mut self, key: &ServiceKey) -> Option<Arc<ServiceRoute>> {
        let route = self.services.remove(key)?;
        self.hash.remove(route.hash(key));
        Some(route)
    }
}

/// A hash of a table's routes, which the gateway and the server compare to check that they have the
/// same routes.
///
/// The hash is the wrapping sum of the services' hashes. The order of services therefore does not
/// matter, and a service can be replaced in constant time. The hash guards against loss, not
/// against forgery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RoutesHash(u128);

impl RoutesHash {
    /// Adds a service to the sum.
    pub fn add(&mut self, service: ServiceHash) {
        self.0 = self.0.wrapping_add(service.0);
    }

    /// Removes a service that was added before.
    pub fn remove(&mut self, service: ServiceHash) {
        self.0 = self.0.wrapping_sub(service.0);
    }
}

/// Hash of a service's route: the first 16 bytes of the SHA-256 of its MessagePack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceHash(u128);

impl ServiceHash {
    /// The part of a table's hash that covers `sites`. Empty sites add nothing, as gateways of
    /// version 0.2.0 expect.
    pub fn of_sites(sites: &Sites) -> Self {
        if sites.is_empty() {
            return Self(0);
        }
        let digest = Digest::of(&rmp_serde::to_vec(sites).unwrap_or_default()).0;
        Self(u128::from_le_bytes(std::array::from_fn(|byte| digest[byte])))
    }
}

/// The route to one service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServiceRoute {
    /// Log index of the route's last change. For display only, because servers may disagree on it.
    pub version: u64,
    /// Instances by release. A warm instance is listed, as serving, only while `split` names its
    /// release.
    pub releases: BTreeMap<ReleaseId, Vec<Instance>>,
    /// How requests are divided between the new release and all others. Without it, all serving
    /// instances are treated alike.
    pub split: Option<Arc<Split>>,
    /// The settings that the serving releases share. The idle release of a split does not count.
    #[serde(default, skip_serializing_if = "ProxySettings::is_default")]
    pub proxy: ProxySettings,
}

impl ServiceRoute {
    /// Hash of this route to `key`, without its version.
    pub fn hash(&self, key: &ServiceKey) -> ServiceHash {
        // Plain fields always serialize.
        let mut bytes = rmp_serde::to_vec(&(key, &self.releases, &self.split)).unwrap_or_default();
        // Default settings add nothing, so that gateways of 0.2.0 compute the same hash.
        if !self.proxy.is_default() {
            bytes.extend(rmp_serde::to_vec(&self.proxy).unwrap_or_default());
        }

        let digest = Digest::of(&bytes).0;
        ServiceHash(u128::from_le_bytes(std::array::from_fn(|byte| digest[byte])))
    }
}

/// An instance that serves requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    pub target: TargetName,
    /// Region of the target. A gateway prefers instances of its own zone, and then those of its own
    /// region.
    pub region: String,
    pub zone: String,
    pub address: SocketAddr,
    pub state: InstanceState,
    /// Whether the instance's target is lost. A gateway retries a request at an instance whose
    /// target is not lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_lost: bool,
}

/// How suitable a target is for traffic. The variants are ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    InService,
    Cordoned,
    Lost,
    CordonedAndLost,
}

impl Standing {
    /// Whether the target is lost, cordoned or not.
    pub fn is_lost(self) -> bool {
        self >= Self::Lost
    }

    /// The standing of a target.
    pub const fn of(is_cordoned: bool, is_lost: bool) -> Self {
        match (is_cordoned, is_lost) {
            (false, false) => Self::InService,
            (true, false) => Self::Cordoned,
            (false, true) => Self::Lost,
            (true, true) => Self::CordonedAndLost,
        }
    }
}

/// The standings whose instances receive a service's traffic.
///
/// Traffic goes to the best standing that has a serving instance, so that cordons cannot take a
/// service offline. Lost targets also get traffic while they have more than half of the service's
/// instances. In that case the network between servers and agents has probably failed, and the
/// remaining instances could not carry the load. Gateways eject the instances that are really gone.
/// This rule is Envoy's panic threshold.
#[derive(Debug, Clone, Copy)]
pub struct RoutedStandings {
    best: Standing,
    are_most_lost: bool,
}

impl RoutedStandings {
    /// Computes the routed standings from `serving`, which has the standing of each serving
    /// instance.
    pub fn of(serving: impl IntoIterator<Item = Standing>) -> Self {
        let mut best = Standing::CordonedAndLost;
        let mut lost = 0_usize;
        let mut all = 0_usize;
        for standing in serving {
            best = best.min(standing);
            lost += usize::from(standing.is_lost());
            all += 1;
        }
        Self { best, are_most_lost: 2 * lost > all }
    }

    /// Whether instances of this standing are routed to.
    pub fn contains(self, standing: Standing) -> bool {
        standing <= self.best || standing == Standing::Lost && self.are_most_lost
    }
}

/// State of an instance, as far as gateways need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceState {
    /// Takes new requests.
    Serving,
    /// Finishes the requests in flight and gets no new ones.
    Draining,
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn service_is_routed_to_its_best_standing_and_to_lost_targets_that_are_the_most() {
        use Standing::*;
        let all = [(false, false), (true, false), (false, true), (true, true)]
            .map(|(cordoned, lost)| Standing::of(cordoned, lost));
        for (serving, expected) in [
            (&[InService, Cordoned, Lost, CordonedAndLost][..], &[InService][..]),
            (&[InService, InService, InService, Lost, Lost, Lost], &[InService]),
            (&[InService, Lost, CordonedAndLost], &[InService, Lost]),
            (&[Cordoned, Lost], &[InService, Cordoned]),
            (&[Cordoned, Lost, Lost], &[InService, Cordoned, Lost]),
            (&[Lost, CordonedAndLost], &[InService, Cordoned, Lost]),
            (&[CordonedAndLost], &[InService, Cordoned, Lost, CordonedAndLost]),
        ] {
            let routed = RoutedStandings::of(serving.iter().copied());
            assert_eq!(
                Vec::from_iter(all.into_iter().filter(|standing| routed.contains(*standing))),
                expected,
                "{serving:?}"
            );
        }
    }

    fn table(index: u64) -> RouteTable {
        let instance = Instance {
            is_lost: false,
            target: "host-1".parse().unwrap(),
            region: "eu".into(),
            zone: "a".into(),
            address: "10.0.0.1:8080".parse().unwrap(),
            state: InstanceState::Draining,
        };

        let releases = BTreeMap::from([("shop@3".parse().unwrap(), vec![instance])]);
        let route = ServiceRoute { version: 3, releases, ..ServiceRoute::default() };
        RouteTable::new(
            StateVersion { cluster: 1, index },
            [("shop/production/web".parse().unwrap(), Arc::new(route))],
        )
    }

    #[test]
    fn table_is_equal_after_messagepack_and_json() {
        let bytes = rmp_serde::to_vec_named(&table(7)).unwrap();
        assert_eq!(rmp_serde::from_slice::<RouteTable>(&bytes).unwrap(), table(7));
        let json = serde_json::to_string(&table(7)).unwrap();
        assert!(json.contains(r#""address":"10.0.0.1:8080","state":"draining""#), "{json}");
        assert_eq!(serde_json::from_str::<RouteTable>(&json).unwrap(), table(7));
    }

    #[test]
    fn table_hash_follows_routes_and_not_generations_or_versions() {
        let mut changed = table(8);
        let key = "shop/production/web".parse().unwrap();
        let route = ServiceRoute::clone(&changed.services()[&key]);
        changed.insert(key.clone(), Arc::new(ServiceRoute { version: 8, ..route.clone() }));
        assert_eq!(changed.hash(), table(7).hash());
        changed.insert(key.clone(), Arc::new(ServiceRoute { releases: BTreeMap::new(), ..route }));
        assert_ne!(changed.hash(), table(7).hash());
        changed.remove(&key);
        assert_eq!(changed.hash(), RoutesHash::default());
    }

    #[test]
    fn service_key_is_written_with_slashes() {
        let key: ServiceKey = "shop/production/web".parse().unwrap();
        assert_eq!(
            (key.to_string().as_str(), key.host_prefix().as_str()),
            ("shop/production/web", "web.shop.production")
        );

        for bad in [
            "",
            "shop",
            "shop/production",
            "shop/production/web/x",
            "shop//web",
            "Shop/production/web",
        ] {
            assert!(bad.parse::<ServiceKey>().is_err(), "{bad}");
        }
    }
}

//! The instances that targets report for one deployment, by service and release.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use roaring::RoaringBitmap;

use swell_records::fleet::observation::{InstanceObserved, InstanceState as Reported};
use swell_values::ids::{PortName, ReleaseId, ServiceName};
use swell_wire::routing::table::InstanceState;

/// An instance as its target reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    /// Shared with the neighboring target if it has the same value, as most do. This saves memory,
    /// because a fleet has an instance for each target and deployment.
    ports: Arc<Vec<(PortName, u16)>>,
    pub state: InstanceState,
    /// Whether the instance is kept warm beside the assigned release. A warm instance is routed
    /// only while a split includes its release.
    pub is_warm: bool,
}

impl Observed {
    /// Whether one of its ports has this number.
    fn has_port(&self, number: u16) -> bool {
        self.ports.iter().any(|(_, port)| *port == number)
    }

    /// Returns the port named `traffic`. Falls back to the first port if the release is unknown, or
    /// uses another name for that port.
    pub fn port(&self, traffic: Option<&PortName>) -> Option<u16> {
        let ports = &self.ports;
        let named = ports.iter().find(|(name, _)| Some(name) == traffic);
        named.or_else(|| ports.first()).map(|(_, port)| *port)
    }
}

/// Instances by target number and by their position in the target's report.
type ByTarget = BTreeMap<(u32, u32), Observed>;

#[derive(Debug, Default)]
pub struct DeploymentInstances(BTreeMap<ServiceName, ServiceInstances>);

#[derive(Debug, Default)]
struct ServiceInstances {
    releases: BTreeMap<ReleaseId, ByTarget>,
    /// Targets that have an instance of any release.
    targets: RoaringBitmap,
}

impl DeploymentInstances {
    /// Replaces the instances of one target, and returns the services whose instances changed.
    pub fn set(&mut self, target: u32, instances: &[InstanceObserved]) -> BTreeSet<ServiceName> {
        let mut reported: BTreeMap<&ServiceName, BTreeMap<&ReleaseId, Vec<Observed>>> =
            BTreeMap::new();
        for instance in instances {
            let state = match instance.state {
                Reported::Serving | Reported::Warm => InstanceState::Serving,
                Reported::Draining => InstanceState::Draining,
                Reported::Starting | Reported::Unhealthy => continue,
            };
            let ports = instance.ports.iter().map(|(name, port)| (name.clone(), *port)).collect();
            let of_release = reported
                .entry(&instance.service)
                .or_default()
                .entry(&instance.release)
                .or_default();
            of_release.push(Observed {
                ports: Arc::new(ports),
                state,
                is_warm: instance.state == Reported::Warm,
            });
        }

        let mut changed = BTreeSet::new();
        for (name, service) in
            self.0.iter_mut().filter(|(_, service)| service.targets.contains(target))
        {
            let now = reported.remove(name).unwrap_or_default();
            if service.set(target, now) {
                changed.insert(name.clone());
            }
        }

        for (name, now) in reported {
            self.0.entry(name.clone()).or_default().set(target, now);
            changed.insert(name.clone());
        }
        self.0.retain(|_, service| !service.releases.is_empty());
        changed
    }

    /// Services with an instance on one of `targets`.
    pub fn services_on(&self, targets: &RoaringBitmap) -> impl Iterator<Item = &ServiceName> {
        self.0
            .iter()
            .filter(|(_, service)| !service.targets.is_disjoint(targets))
            .map(|(name, _)| name)
    }

    /// The instance of `service` and `release` that has `port` on `target`.
    pub fn at(
        &self,
        service: &ServiceName,
        release: &ReleaseId,
        target: u32,
        port: u16,
    ) -> Option<&Observed> {
        let by_target = self.0.get(service)?.releases.get(release)?;
        let there = by_target.range((target, 0)..=(target, u32::MAX));
        there.map(|(_, observed)| observed).find(|observed| observed.has_port(port))
    }

    /// Services with an instance of `release`.
    pub fn services_of(&self, release: &ReleaseId) -> impl Iterator<Item = &ServiceName> {
        self.0
            .iter()
            .filter(|(_, service)| service.releases.contains_key(release))
            .map(|(name, _)| name)
    }

    /// Returns a service's instances on `targets`, grouped by release and sorted by target number.
    /// The cost per release is bounded by the number of `targets`.
    pub fn of(
        &self,
        service: &ServiceName,
        targets: &RoaringBitmap,
    ) -> impl Iterator<Item = (&ReleaseId, impl Iterator<Item = (u32, &Observed)>)> {
        let releases = self.0.get(service).into_iter().flat_map(|service| &service.releases);
        releases.map(|(release, by_target)| (release, on_targets(by_target, targets)))
    }
}

impl ServiceInstances {
    /// Replaces the instances of one target, and returns whether that changed anything.
    fn set(&mut self, target: u32, mut now: BTreeMap<&ReleaseId, Vec<Observed>>) -> bool {
        let has_instances = !now.is_empty();
        let mut is_changed = false;
        for (release, by_target) in &mut self.releases {
            let now = now.remove(release).unwrap_or_default();
            let before = by_target.range((target, 0)..=(target, u32::MAX));
            if before.clone().map(|(_, observed)| observed).eq(&now) {
                continue;
            }
            is_changed = true;
            let keys: Vec<(u32, u32)> = before.map(|(key, _)| *key).collect();
            for key in keys.iter() {
                by_target.remove(key);
            }
            insert(by_target, target, now);
        }

        for (release, now) in now {
            is_changed = true;
            insert(self.releases.entry(release.clone()).or_default(), target, now);
        }

        self.releases.retain(|_, by_target| !by_target.is_empty());
        if has_instances {
            self.targets.insert(target)
        } else {
            self.targets.remove(target)
        };
        is_changed
    }
}

/// Returns the instances on `targets`. It iterates over all instances, or over the ranges of
/// consecutive targets, depending on which set is smaller.
fn on_targets<'i>(
    by_target: &'i ByTarget,
    targets: &RoaringBitmap,
) -> impl Iterator<Item = (u32, &'i Observed)> {
    let mut whole = Some(0..=u32::MAX);
    let mut runs = targets.iter();
    let has_few_instances = by_target.len() as u64 <= targets.len();
    let ranges =
        std::iter::from_fn(
            move || if has_few_instances { whole.take() } else { runs.next_range() },
        );
    let instances =
        ranges.flat_map(|range| by_target.range((*range.start(), 0)..=(*range.end(), u32::MAX)));
    instances
        .map(|((target, _), observed)| (*target, observed))
        .filter(|(target, _)| targets.contains(*target))
}

/// Adds the instances of a target that has none in `by_target` yet.
fn insert(by_target: &mut ByTarget, target: u32, now: Vec<Observed>) {
    for (place, mut observed) in (0..).zip(now) {
        if let Some((_, before)) = by_target.range(..(target, place)).next_back()
            && before.ports == observed.ports
        {
            observed.ports = Arc::clone(&before.ports);
        }
        by_target.insert((target, place), observed);
    }
}

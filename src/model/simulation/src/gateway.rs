//! A simulated gateway, which routes by its last table, receives updates late, and keeps its table
//! through every fault.

use std::sync::Arc;

use swell_analysis::{Arm, User};
use swell_values::{ids::ReleaseId, service::ServiceKey, units::Timestamp};
use swell_wire::routing::{
    table::{Instance, InstanceState, RouteTable, ServiceRoute},
    update::{RouteUpdate, UpdateError},
};

#[derive(Default)]
pub struct Gateway {
    pub table: RouteTable,
    /// The server that it is connected to.
    pub server: Option<usize>,
    /// An update in flight, and the log index that the update reflects.
    pub update: Option<(RouteUpdate, u64)>,
    /// Log index of the state that the gateway's routes reflect. `None` before its first table.
    pub applied_routes: Option<u64>,
    pub away_since: Option<Timestamp>,
    /// Whether the gateway was disconnected for so long that agents no longer wait for it, and has
    /// not caught up since.
    pub is_forgotten: bool,
    /// An update from the previous session that is delivered a second time.
    pub stale_update: Option<RouteUpdate>,
    /// Whether the gateway has yet to show its routes to a restored cluster.
    pub needs_survey: bool,
}

impl Gateway {
    /// Applies the update that is in flight. `newest_routed` is the log index of the newest
    /// `Routed` that was sent to agents.
    pub fn take(&mut self, newest_routed: u64) -> Result<(), UpdateError> {
        let Some((update, index)) = self.update.take() else { return Ok(()) };
        match self.table.update(update) {
            Ok(_) => {
                self.applied_routes = Some(index);
                self.is_forgotten &= index < newest_routed;
                Ok(())
            }
            // The server lags behind the gateway.
            Err(UpdateError::Outdated { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub fn lose_server(&mut self, now: Timestamp) {
        if self.server.take().is_some() {
            self.away_since = Some(now);
        }
        self.stale_update =
            self.update.take().map(|(update, _)| update).or(self.stale_update.take());
    }
}

/// The instances among which a gateway in `region` chooses for `user`. If the user's arm of the
/// split has no instance, the other arm is used.
pub fn instances_for<'r>(
    route: &'r ServiceRoute,
    region: &str,
    user: User,
) -> Vec<(&'r ReleaseId, &'r Instance)> {
    let all = route
        .releases
        .iter()
        .flat_map(|(release, instances)| instances.iter().map(move |instance| (release, instance)));
    let serving = all.filter(|(_, instance)| instance.state == InstanceState::Serving);
    let Some(split) = &route.split else { return serving.collect() };
    let is_new = split.at_gateway(region).shares.arm(user) == Arm::New;
    let (own, other): (Vec<_>, Vec<_>) =
        serving.partition(|(release, _)| (**release == split.new) == is_new);
    if own.is_empty() { other } else { own }
}

/// The update from one table to another, as a server sends it.
pub fn difference(from: &RouteTable, to: &RouteTable) -> RouteUpdate {
    let before = from.services();
    let after = to.services();
    let is_same = |old: &ServiceRoute, new: &ServiceRoute| {
        old.releases == new.releases && old.split == new.split
    };
    let is_changed =
        |key: &ServiceKey| before.get(key).is_none_or(|old| !is_same(old, &after[key]));
    let services = after
        .iter()
        .filter(|(key, _)| is_changed(key))
        .map(|(key, route)| (key.clone(), Arc::clone(route)));

    RouteUpdate {
        from: Some(from.state_version),
        to: to.state_version,
        hash: to.hash(),
        services: services.collect(),
        removed: before.keys().filter(|key| !after.contains_key(*key)).cloned().collect(),
        sites: None,
        more: false,
    }
}

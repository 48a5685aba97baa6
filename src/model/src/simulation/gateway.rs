//! A simulated gateway: routes by its last table, gets updates late, and keeps its table through
//! every fault. Knows nothing of how a table is derived.

use std::sync::Arc;

use swell_analysis::{Arm, User};

use crate::{
    ids::ReleaseId,
    routing::{
        table::{Instance, InstanceState, RouteTable, ServiceKey, ServiceRoute},
        update::{RouteUpdate, UpdateError},
    },
    units::Timestamp,
};

#[derive(Default)]
pub struct Gateway {
    pub table: RouteTable,
    /// The server that it is connected to.
    pub server: Option<usize>,
    /// An update on its way, and the log index that it takes into account.
    pub update: Option<(RouteUpdate, u64)>,
    /// The log index of the state that its routes take into account. None before its first table.
    pub applied_routes: Option<u64>,
    pub away_since: Option<Timestamp>,
    /// Whether it was away for so long that agents no longer wait for it, and has not caught up
    /// since.
    pub is_forgotten: bool,
    /// An update of the last session that arrives once more.
    pub stale_update: Option<RouteUpdate>,
}

impl Gateway {
    /// Applies the update that is on its way. `newest_routed` is the log index of the newest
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

/// The instances among which a gateway in `region` chooses for `user`. An arm without an instance
/// falls back to the other.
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
    let (before, after) = (from.services(), to.services());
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
        more: false,
    }
}

//! Tracks which routes the gateways of all servers have applied, whether they are connected or
//! lost.
//!
//! A departure is an instance leaving the routes before it is stopped. Departures wait until every
//! gateway has applied the change, except for gateways whose grace period is over.
//!
//! This module is pure. Times come from `awake_clock`, so the time during which a server was
//! suspended does not count toward a grace period.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use swell_values::ids::GatewayId;
use swell_wire::desired::StateVersion;

/// How long departures wait for a gateway that has not confirmed an update, or whose session has
/// ended. Such a gateway may still route by its previous table.
///
/// The period starts with the first of these two events. Only a confirmation resets it, and
/// reconnecting does not, so no gateway can delay departures for longer.
pub const GATEWAY_GRACE: Duration = Duration::from_secs(60);

/// How long a gateway is remembered after its last session, so that reconnecting does not start a
/// new grace period.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// Maximum number of lost gateways that are remembered. Beyond it, those lost first are forgotten.
const LOST_MAX: usize = 4096;

/// The status of a gateway's session, as its server reports it to the other servers.
#[derive(Debug, Serialize, Deserialize)]
pub struct GatewayStatus {
    session: u64,
    id: GatewayId,
    name: String,
    applied_routes: Option<StateVersion>,
    is_confirmed: bool,
    /// Whether a confirmation is outstanding, which means that the grace period is running.
    is_awaited: bool,
}

#[derive(Debug)]
pub struct AppliedRoutes {
    grace: Duration,
    next_session: u64,
    connected: BTreeMap<u64, Gateway>,
    /// For each other server, maps its sessions to their numbers in `connected`.
    mirrored: BTreeMap<u64, BTreeMap<(u64, GatewayId), u64>>,
    /// The lost gateways with the time at which their last session ended, in that order.
    lost: VecDeque<(Duration, Gateway)>,
    /// The newest state version. The next field is the version at which the routes last changed.
    newest: StateVersion,
    changed: StateVersion,
}

#[derive(Debug, Clone)]
struct Gateway {
    id: GatewayId,
    name: String,
    /// The oldest table that the gateway may be routing by. `None` if it has no table.
    applied_routes: Option<StateVersion>,
    /// The time of the first update that the gateway has not confirmed, or the time at which its
    /// session ended.
    unconfirmed_since: Option<Duration>,
    /// Whether the gateway has confirmed all routes as of `applied_routes`. If so, later states
    /// count as applied too, until the routes change.
    is_confirmed: bool,
    /// Whether the grace period is over, so that departures no longer wait for this gateway.
    is_excluded: bool,
    /// The number of the newest session of any gateway at the time of this gateway's last message.
    alive_beside: u64,
    /// Whether the gateway was lost while another one had the same id, as happens with clones of a
    /// machine. A later connection with that id may be the other gateway.
    is_copy: bool,
    /// Whether its session is with another server.
    is_mirrored: bool,
}

impl AppliedRoutes {
    /// Creates an empty tracker. Each gateway is waited for during `grace` without a confirmation.
    pub fn new(grace: Duration) -> Self {
        Self {
            grace,
            next_session: 0,
            connected: BTreeMap::new(),
            mirrored: BTreeMap::new(),
            lost: VecDeque::new(),
            newest: StateVersion::default(),
            changed: StateVersion::default(),
        }
    }

    /// Treats a registered gateway as lost from now on, unless it has a session. It may be routing
    /// by any older table.
    pub fn remember(&mut self, id: &GatewayId, name: &str, now: Duration) {
        if self.connected.values().all(|gateway| gateway.id != *id) {
            let session = self.connect(id, name, None);
            self.found_ahead(session);
            self.disconnect(session, now);
        }
    }

    /// The gateways that have a session, or had one within the grace.
    pub fn known(&self, now: Duration) -> BTreeSet<GatewayId> {
        self.seen_within(self.grace, now)
    }

    /// The gateways that have a session, or had one within `period`.
    pub fn seen_within(&self, period: Duration, now: Duration) -> BTreeSet<GatewayId> {
        let lately = self.lost.iter().filter(|(since, _)| now.saturating_sub(*since) < period);
        self.connected_ids().chain(lately.map(|(_, gateway)| gateway.id.clone())).collect()
    }

    /// The gateways that have a session with any server.
    pub fn connected_ids(&self) -> impl Iterator<Item = GatewayId> {
        self.connected.values().map(|gateway| gateway.id.clone())
    }

    /// Ends the grace period of the gateway `id`. Departures wait for it again once it confirms.
    pub fn exclude(&mut self, id: &str) {
        let lost = self.lost.iter_mut().map(|(_, gateway)| gateway);
        for gateway in self.connected.values_mut().chain(lost) {
            gateway.is_excluded |= gateway.id.0 == id;
        }
    }

    /// Restarts the grace period of lost gateways, unless it is already over.
    pub fn renew_grace(&mut self, now: Duration) {
        for (since, gateway) in &mut self.lost {
            *since = now;
            gateway.unconfirmed_since = Some(now);
        }
    }

    /// How many sessions this server has.
    pub fn connected(&self) -> usize {
        self.connected.values().filter(|gateway| !gateway.is_mirrored).count()
    }

    /// The sessions of this server.
    pub fn status(&self) -> Vec<GatewayStatus> {
        let status = |(session, gateway): (&u64, &Gateway)| {
            let Gateway { id, name, applied_routes, is_confirmed, unconfirmed_since, .. } =
                gateway.clone();
            GatewayStatus {
                session: *session,
                id,
                name,
                applied_routes,
                is_confirmed,
                is_awaited: unconfirmed_since.is_some(),
            }
        };
        self.connected.iter().filter(|(_, gateway)| !gateway.is_mirrored).map(status).collect()
    }

    /// Tracks the sessions in the [`status`](Self::status) of another server as if they were local.
    /// Sessions that it no longer lists count as ended.
    pub fn mirror(&mut self, server: u64, sessions: Vec<GatewayStatus>, now: Duration) {
        let mut before = self.mirrored.remove(&server).unwrap_or_default();
        for GatewayStatus { session, id, name, applied_routes, is_confirmed, is_awaited } in
            sessions
        {
            let there = (session, id);
            let here = before
                .remove(&there)
                .unwrap_or_else(|| self.connect(&there.1, &name, applied_routes));
            self.connected.entry(here).and_modify(|gateway| gateway.is_mirrored = true);
            self.mirrored.entry(server).or_default().insert(there, here);
            match applied_routes {
                Some(applied_routes) if is_awaited => self.advanced(here, applied_routes, now),
                Some(applied_routes) if is_confirmed => self.confirmed(here, applied_routes),
                Some(unknown) if unknown == StateVersion::default() => self.found_ahead(here),
                _ => {}
            }
        }
        for ended in before.into_values() {
            self.disconnect(ended, now);
        }
    }

    /// Adds the session of a gateway, and returns the session's number. `held` is the state version
    /// of the gateway's table, if it has one.
    pub fn connect(&mut self, id: &GatewayId, name: &str, held: Option<StateVersion>) -> u64 {
        let before = self.connected.values().rev().find(|other| other.id == *id);
        let before = before
            .or_else(|| self.lost.iter().map(|(_, lost)| lost).find(|lost| lost.id == *id))
            .cloned();
        self.lost.retain(|(_, lost)| lost.id != *id || lost.is_copy);

        // A table that is newer than before counts as a confirmation.
        let unconfirmed = before
            .filter(|before| before.unconfirmed_since.is_some() && held <= before.applied_routes);
        let (unconfirmed_since, is_excluded) = unconfirmed
            .map_or((None, false), |before| (before.unconfirmed_since, before.is_excluded));
        self.next_session += 1;

        let id = id.clone();
        let name = name.to_owned();
        let alive_beside = self.next_session;
        let is_confirmed = false;
        let is_copy = false;
        let gateway = Gateway {
            id,
            name,
            applied_routes: held,
            unconfirmed_since,
            is_confirmed,
            is_excluded,
            alive_beside,
            is_copy,
            is_mirrored: false,
        };
        self.connected.insert(self.next_session, gateway);
        self.next_session
    }

    /// Records that the session's gateway has sent a message.
    pub fn note_alive(&mut self, session: u64) {
        if let Some(gateway) = self.connected.get_mut(&session) {
            gateway.alive_beside = self.next_session;
        }
    }

    /// Records the newest state version, and whether the routes changed with it. If they did not,
    /// every gateway that has applied all routes counts as having applied this version too.
    pub fn published(&mut self, state: StateVersion, are_changed: bool) {
        self.newest = state;
        if are_changed {
            self.changed = state;
            return;
        }
        let current = |gateway: &&mut Gateway| {
            gateway.is_confirmed && gateway.applied_routes >= Some(self.changed)
        };
        for gateway in self.connected.values_mut().filter(current) {
            gateway.applied_routes = Some(state);
        }
    }

    /// Records that the session's gateway routes by a table that this server does not know, or not
    /// yet.
    ///
    /// That table may lack any change, so departures wait for the gateway, and the grace period is
    /// reset. A gateway that is refused for such a table keeps reconnecting, so the wait lasts
    /// until a person intervenes.
    pub fn found_ahead(&mut self, session: u64) {
        if let Some(gateway) = self.connected.get_mut(&session) {
            gateway.applied_routes = Some(StateVersion::default());
            gateway.unconfirmed_since = None;
            gateway.is_excluded = false;
        }
    }

    /// Records that an update is sent to the session's gateway. Until the gateway confirms it, it
    /// may route by the table of `applied_routes`.
    pub fn sent(&mut self, session: u64, applied_routes: StateVersion, now: Duration) {
        if let Some(gateway) = self.connected.get_mut(&session) {
            // A gateway that had confirmed everything counts as having applied all states up to
            // this change.
            if gateway.is_confirmed
                && let Some(confirmed) = gateway.applied_routes
            {
                gateway.is_confirmed = false;
                gateway.applied_routes = Some(confirmed.max(applied_routes));
            } else {
                gateway.applied_routes = Some(applied_routes);
            }
            gateway.unconfirmed_since.get_or_insert(now);
        }
    }

    /// Records that the session's gateway has applied all routes as of `applied_routes`.
    pub fn confirmed(&mut self, session: u64, applied_routes: StateVersion) {
        let Some(gateway) = self.connected.get_mut(&session) else { return };
        // If the routes have not changed since, the newest state counts as applied too.
        gateway.applied_routes = Some(if applied_routes >= self.changed {
            applied_routes.max(self.newest)
        } else {
            applied_routes
        });
        gateway.unconfirmed_since = None;
        gateway.is_confirmed = true;
        if std::mem::take(&mut gateway.is_excluded) {
            tracing::info!(gateway = %gateway.name, "gateway confirmed its routes, departures wait for it again");
        }
    }

    /// Records that the session's gateway has applied the routes as of `applied_routes`, but lacks
    /// later ones, possibly only on its disk. If it has made progress, its grace period restarts:
    /// it does confirm updates, just not as fast as the routes change.
    pub fn advanced(&mut self, session: u64, applied_routes: StateVersion, now: Duration) {
        let Some(gateway) = self.connected.get_mut(&session) else { return };
        if gateway.applied_routes < Some(applied_routes) {
            self.confirmed(session, applied_routes);
            self.sent(session, applied_routes, now);
        } else {
            // Start the grace period here, because this server may not have sent the gateway
            // anything since it started.
            gateway.unconfirmed_since.get_or_insert(now);
        }
    }

    /// Ends a session. Departures wait for the gateway for the rest of its grace period, unless it
    /// has another session.
    pub fn disconnect(&mut self, session: u64, now: Duration) {
        let Some(mut gateway) = self.connected.remove(&session) else { return };
        // A gateway that reconnects sends nothing more on its previous session. So if the older
        // session was active after the newer one began, the two gateways are clones.
        let is_copy = |number: u64, other: &Gateway| match number > session {
            // The test does not work for mirrored sessions, because other servers' updates arrive
            // in any order.
            _ if gateway.is_mirrored => false,
            true => gateway.alive_beside >= number,
            false => other.alive_beside >= session,
        };

        let same_id = self.connected.iter().filter(|(_, other)| other.id == gateway.id);
        let copies: Vec<bool> = same_id.map(|(number, other)| is_copy(*number, other)).collect();
        if copies.iter().all(|is_copy| *is_copy) {
            gateway.is_copy = !copies.is_empty();
            gateway.unconfirmed_since.get_or_insert(now);
            self.lost.push_back((now, gateway));
            let surplus = self.lost.len().saturating_sub(LOST_MAX);
            self.lost.drain(..surplus);
        }
    }

    /// The state version that all gateways have applied, ignoring those whose grace period is over.
    /// `None` if there is no gateway to wait for.
    pub fn lowest(&mut self, now: Duration) -> Option<StateVersion> {
        while self
            .lost
            .front()
            .is_some_and(|(since, _)| now.saturating_sub(*since) >= REMEMBERED_FOR)
        {
            self.lost.pop_front();
        }
        let grace = self.grace;
        let gateways =
            self.connected.values_mut().chain(self.lost.iter_mut().map(|(_, gateway)| gateway));
        gateways.filter_map(|gateway| gateway.counts(now, grace)).min()
    }
}

impl Gateway {
    /// Returns the state version at which this gateway holds departures back. `None` if departures
    /// do not wait for it.
    fn counts(&mut self, now: Duration, grace: Duration) -> Option<StateVersion> {
        let is_over =
            self.unconfirmed_since.is_some_and(|since| now.saturating_sub(since) >= grace);
        if is_over && !std::mem::replace(&mut self.is_excluded, true) {
            tracing::warn!(
                gateway = %self.name,
                applied_routes = ?self.applied_routes,
                grace_ms = grace.as_millis() as u64,
                "gateway did not confirm its routes, departures no longer wait for it; see its log"
            );
        }
        if self.is_excluded { None } else { self.applied_routes }
    }
}

#[cfg(test)]
mod tests;

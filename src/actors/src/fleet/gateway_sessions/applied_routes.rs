//! Which routes the gateways of all servers obey, connected or lost, and which of them no longer
//! count. Pure; knows nothing of how sessions are served. Times are those of `awake_clock`: a
//! server that was stopped has given no gateway its grace.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use swell_model::{rollout::assignment::StateVersion, routing::messages::GatewayId};

/// How long a gateway counts that does not confirm what it was sent, or whose session ended: it may
/// still route by the table before. Counted from the first of these until it confirms, however
/// often it reconnects, so that no gateway delays departures for longer.
pub const GATEWAY_GRACE: Duration = Duration::from_secs(60);

/// How long a gateway is remembered after its last session, so that one that comes back begins no
/// new grace.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// The most lost gateways that are remembered. Beyond it those lost first no longer are.
const LOST_MAX: usize = 4096;

/// The session of a gateway, as its server tells the others.
#[derive(Debug, Serialize, Deserialize)]
pub struct GatewayStatus {
    session: u64,
    id: GatewayId,
    name: String,
    applied_routes: Option<StateVersion>,
    is_confirmed: bool,
    /// Whether it owes a confirmation, so that its grace runs.
    is_awaited: bool,
}

#[derive(Debug)]
pub struct AppliedRoutes {
    grace: Duration,
    next_session: u64,
    connected: BTreeMap<u64, Gateway>,
    /// For each other server, the numbers in `connected` of its sessions.
    mirrored: BTreeMap<u64, BTreeMap<(u64, GatewayId), u64>>,
    /// With the end of their last session, in that order.
    lost: VecDeque<(Duration, Gateway)>,
    /// The newest state, and the one with which routes changed last.
    newest: StateVersion,
    changed: StateVersion,
}

#[derive(Debug, Clone)]
struct Gateway {
    id: GatewayId,
    name: String,
    /// The oldest table that it may route by; `None`: it holds none.
    applied_routes: Option<StateVersion>,
    /// When it was first sent something that it has not confirmed, or when its session ended.
    unconfirmed_since: Option<Duration>,
    /// Confirmed all routes as of `applied_routes`: it obeys later states, too, until routes
    /// change.
    is_confirmed: bool,
    /// Counts no more: its grace is over.
    is_excluded: bool,
    /// The newest session of any gateway when this one last said something.
    alive_beside: u64,
    /// Whether it was lost while another gateway had the same id, as copies of one machine do. Who
    /// connects with that id may be the other.
    is_copy: bool,
    /// Whether its session is with another server.
    is_mirrored: bool,
}

impl AppliedRoutes {
    /// Without a gateway; each counts for `grace` without a confirmation.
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

    /// Counts a registered gateway as lost from now on, unless it has a session. It may route by
    /// any older table.
    pub fn remember(&mut self, id: &GatewayId, name: &str, now: Duration) {
        if self.connected.values().all(|gateway| gateway.id != *id) {
            let session = self.connect(id, name, None);
            self.found_ahead(session);
            self.disconnect(session, now);
        }
    }

    /// The gateways that have a session, or had one within the grace.
    pub fn known(&self, now: Duration) -> BTreeSet<GatewayId> {
        let lately = self.lost.iter().filter(|(since, _)| now.saturating_sub(*since) < self.grace);
        self.connected_ids().chain(lately.map(|(_, gateway)| gateway.id.clone())).collect()
    }

    /// The gateways that have a session with any server.
    pub fn connected_ids(&self) -> impl Iterator<Item = GatewayId> {
        self.connected.values().map(|gateway| gateway.id.clone())
    }

    /// Lets the grace of lost gateways begin anew, unless it is over.
    pub fn renew_grace(&mut self, now: Duration) {
        for (since, gateway) in &mut self.lost {
            (*since, gateway.unconfirmed_since) = (now, Some(now));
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

    /// Counts the sessions in the [`status`](Self::status) of another server as if they were here.
    /// Those that it no longer lists have ended.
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
                _ => {}
            }
        }
        before.into_values().for_each(|ended| self.disconnect(ended, now));
    }

    /// Counts a gateway that holds the table of state version `held`, if any, and returns the
    /// number of its session.
    pub fn connect(&mut self, id: &GatewayId, name: &str, held: Option<StateVersion>) -> u64 {
        let before = self.connected.values().rev().find(|other| other.id == *id);
        let before = before
            .or_else(|| self.lost.iter().map(|(_, lost)| lost).find(|lost| lost.id == *id))
            .cloned();
        self.lost.retain(|(_, lost)| lost.id != *id || lost.is_copy);
        // A newer table than before is as good as a confirmation.
        let unconfirmed = before
            .filter(|before| before.unconfirmed_since.is_some() && held <= before.applied_routes);
        let (unconfirmed_since, is_excluded) = unconfirmed
            .map_or((None, false), |before| (before.unconfirmed_since, before.is_excluded));
        self.next_session += 1;
        let (id, name, alive_beside) = (id.clone(), name.to_owned(), self.next_session);
        let (is_confirmed, is_copy) = (false, false);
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

    /// Notes a message of the gateway of a session.
    pub fn note_alive(&mut self, session: u64) {
        if let Some(gateway) = self.connected.get_mut(&session) {
            gateway.alive_beside = self.next_session;
        }
    }

    /// Notes the state that routes follow from now, and whether they changed with it. If not, who
    /// obeys all of them obeys this state as well.
    pub fn published(&mut self, state: StateVersion, are_changed: bool) {
        self.newest = state;
        if are_changed {
            self.changed = state;
            return;
        }
        let current = |gateway: &&mut Gateway| {
            gateway.is_confirmed && gateway.applied_routes >= Some(self.changed)
        };
        self.connected
            .values_mut()
            .filter(current)
            .for_each(|gateway| gateway.applied_routes = Some(state));
    }

    /// Notes that the gateway of a session routes by a table that this server does not know, or not
    /// yet. It may lack any change, so departures wait for it, and no grace ends that: a gateway
    /// that is refused for it comes back until a person acts.
    pub fn found_ahead(&mut self, session: u64) {
        if let Some(gateway) = self.connected.get_mut(&session) {
            (gateway.applied_routes, gateway.unconfirmed_since, gateway.is_excluded) =
                (Some(StateVersion::default()), None, false);
        }
    }

    /// Notes that the gateway of a session is sent an update; until it confirms that, it may route
    /// by the table of `applied_routes`.
    pub fn sent(&mut self, session: u64, applied_routes: StateVersion, now: Duration) {
        if let Some(gateway) = self.connected.get_mut(&session) {
            // It obeys all states since it confirmed, up to the change that it is sent.
            let since_confirmed =
                gateway.applied_routes.filter(|_| std::mem::take(&mut gateway.is_confirmed));
            gateway.applied_routes = since_confirmed.max(Some(applied_routes));
            gateway.unconfirmed_since.get_or_insert(now);
        }
    }

    /// Notes that the gateway of a session obeys all routes as of `applied_routes`.
    pub fn confirmed(&mut self, session: u64, applied_routes: StateVersion) {
        let Some(gateway) = self.connected.get_mut(&session) else { return };
        // Routes may have been the same ever since.
        gateway.applied_routes = Some(if applied_routes >= self.changed {
            applied_routes.max(self.newest)
        } else {
            applied_routes
        });
        (gateway.unconfirmed_since, gateway.is_confirmed) = (None, true);
        if std::mem::take(&mut gateway.is_excluded) {
            tracing::info!(gateway = %gateway.name, "gateway confirmed its routes, departures wait for it again");
        }
    }

    /// Notes that the gateway of a session obeys routes as of `applied_routes` and lacks later
    /// ones, if only on its disk. Where it obeys more than before, its grace begins anew: it
    /// confirms what it is sent, only not as fast as routes change.
    pub fn advanced(&mut self, session: u64, applied_routes: StateVersion, now: Duration) {
        let Some(gateway) = self.connected.get_mut(&session) else { return };
        if gateway.applied_routes < Some(applied_routes) {
            self.confirmed(session, applied_routes);
            self.sent(session, applied_routes, now);
        } else {
            // It may have been sent nothing since this server was started.
            gateway.unconfirmed_since.get_or_insert(now);
        }
    }

    /// Ends a session. The gateway counts for the rest of its grace, unless it has another session.
    pub fn disconnect(&mut self, session: u64, now: Duration) {
        let Some(mut gateway) = self.connected.remove(&session) else { return };
        // A gateway that connects again says nothing more in its session before: who does is a copy
        // of it.
        let is_copy = |number: u64, other: &Gateway| match number > session {
            // News of other servers comes in any order.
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

    /// What every gateway that counts obeys; `None` when none counts.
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
    /// The table that departures wait for it to leave; `None`: they do not wait for it.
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
        self.applied_routes.filter(|_| !self.is_excluded)
    }
}

#[cfg(test)]
mod tests;

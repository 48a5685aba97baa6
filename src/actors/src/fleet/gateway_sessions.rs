//! The sessions of the gateways connected to this server. This module publishes routes to them,
//! keeps their measurements, and reports which routes the gateways of all servers have applied.

mod applied_routes;
mod known;
mod measured;
mod recorded_set;
mod recording;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use futures::{SinkExt as _, StreamExt as _, future::OptionFuture};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::{
    sync::watch,
    time::{Instant, interval, sleep_until, timeout, timeout_at},
};

use swell_peers::Peers;
use swell_projections::routes::{GatewayRoutes, Routes, Step};
use swell_raft::{FeedItem, Node, View};
use swell_records::{
    change::Change,
    fleet::FleetAction,
    tables::{KeyPart, Table, TablesError},
};
use swell_values::{
    ids::{DeploymentId, GatewayId, PipelineName},
    units::Millis,
};
use swell_wire::{
    clone::RecordedRequest,
    desired::StateVersion,
    interfaces::Link,
    protocol::{FRAME_BYTES_MAX, HEARTBEAT_EVERY, Refusal, SILENCE_MAX},
    routing::{
        messages::{ExpiringFile, GatewayHello, GatewayToServer, ServerToGateway},
        traffic::{RecentTotals, TrialKey, TrialTraffic},
    },
};

use crate::{
    fleet::{
        disconnect_reason::DisconnectReason,
        restored_state,
        session_bounds::{check_text, check_version},
        survey,
    },
    history::{Inbox, Scope},
    supervision::{awake_clock, supervise::blocking},
};
use applied_routes::AppliedRoutes;
pub(crate) use applied_routes::{GATEWAY_GRACE, GatewayStatus};
use measured::Measured;
pub(crate) use recording::COLLECT_WITHIN;
use recording::{Recording, RecordingSession};

/// Maximum number of gateways per server. Every change of routes must be compared with each gateway
/// that serves them.
const GATEWAYS_MAX: usize = 1024;

/// Minimum interval between two updates of the routes. Each update wakes a thread, which costs more
/// than processing a small batch. The next constant limits the change feed items per update.
const FOLLOW_EVERY: Duration = Duration::from_millis(5);
const FEED_ITEMS_MAX: usize = 256;

/// Minimum interval between two updates of one gateway. Changes in between are sent as one update.
const UPDATE_EVERY: Duration = Duration::from_millis(10);

/// The same minimum interval, as a multiple of the time that the last comparison took. During a
/// wave, a service with thousands of instances changes many times a second, and each comparison
/// takes a few milliseconds per gateway.
const UPDATE_EVERY_COMPARISONS: u32 = 50;

/// Upper bound on the interval between updates, however long a comparison takes.
const UPDATE_WITHIN: Duration = Duration::from_millis(250);

/// Minimum interval between two complete tables that one gateway requests.
const SNAPSHOT_EVERY: Duration = Duration::from_secs(1);

/// Interval at which a server that lags behind a gateway compares again.
const BEHIND_EVERY: Duration = Duration::from_millis(100);

/// Interval at which the grace periods of lost gateways are checked.
const EXPIRY_EVERY: Duration = Duration::from_secs(1);

/// Time without a session after which a gateway is recorded as disconnected. Moving to another
/// server takes less.
const DISCONNECTED_AFTER: Duration = Duration::from_secs(10);

/// Retry delay for a gateway that this server cannot serve now.
const RETRY_AFTER: Millis = Millis::from_secs(5);

/// A hint for the server's log about the other possible reason why a gateway is ahead of the
/// cluster.
const OTHER_CLUSTER: &str =
    "if the gateway served another cluster before, stop it and delete its saved routes";

/// Serves gateway sessions. A separate task keeps the routes up to date. Cheap to clone.
#[derive(Clone)]
pub(crate) struct GatewaySessions(Arc<Shared>);

struct Shared {
    /// `None` before the first view of state.
    routes: RwLock<Option<Routes>>,
    /// State version of `routes`, or the default before the first view. Receivers are woken only
    /// when the routes themselves change.
    published: watch::Sender<StateVersion>,
    gateways: Mutex<AppliedRoutes>,
    measured: Mutex<Measured>,
    recording: Recording,
    traffic: Arc<Inbox>,
    peers: Option<Peers>,
    applied_routes: watch::Sender<Option<u64>>,
}

impl GatewaySessions {
    /// `grace` is how long a gateway is waited for without a confirmation. In production it is
    /// [`GATEWAY_GRACE`].
    pub fn new(grace: Duration, peers: Option<Peers>) -> Self {
        let published = watch::Sender::default();
        let applied_routes = watch::Sender::new(Some(0));
        let gateways = Mutex::new(AppliedRoutes::new(grace));
        Self(Arc::new(Shared {
            routes: RwLock::default(),
            published,
            gateways,
            measured: Mutex::default(),
            recording: Recording::new(),
            traffic: Arc::default(),
            peers,
            applied_routes,
        }))
    }

    /// The status of this server's sessions, to be sent to the other servers.
    pub fn status(&self) -> Vec<GatewayStatus> {
        self.0.gateways().status()
    }

    /// Merges the [`status`](Self::status) of another server.
    pub fn mirror(&self, server: u64, sessions: Vec<GatewayStatus>) {
        self.0.gateways().mirror(server, sessions, awake_clock::now());
        self.0.publish_applied_routes();
    }

    /// The measurements of this server's gateways in the round `key`.
    pub fn trial_traffic(&self, key: &TrialKey) -> TrialTraffic {
        self.0.measured().trial(key, awake_clock::now())
    }

    /// The last minute's request totals at this server's gateways, for `pipeline` or for all
    /// pipelines.
    pub fn recent_traffic(&self, pipeline: Option<&PipelineName>) -> RecentTotals {
        self.0.measured().recent(pipeline, awake_clock::now())
    }

    /// The requests of `deployment` that this server's gateways have recorded.
    pub async fn recorded_requests(&self, deployment: DeploymentId) -> Vec<RecordedRequest> {
        self.0.recording.collect(deployment).await
    }

    /// The certificate files that expire soon, by the names of this server's gateways.
    pub fn expiring_files(&self) -> BTreeMap<String, ExpiringFile> {
        self.0.measured().expiring_files(awake_clock::now())
    }

    /// The gateways' reports for the history.
    pub fn traffic_inbox(&self) -> Arc<Inbox> {
        Arc::clone(&self.0.traffic)
    }

    /// The gateways that have a session with any server.
    pub fn connected_ids(&self) -> BTreeSet<GatewayId> {
        self.0.gateways().connected_ids().collect()
    }

    /// Restarts the grace period of lost gateways.
    pub fn renew_grace(&self) {
        self.0.gateways().renew_grace(awake_clock::now());
    }

    /// The actions that bring the records of gateways in line with their sessions. Blocking.
    pub fn presence_changes(&self, view: &View) -> Result<Vec<FleetAction>, TablesError> {
        let followed = self.0.published.borrow().index;
        let connected = self.connected_ids();
        let recent = self.0.gateways().seen_within(DISCONNECTED_AFTER, awake_clock::now());

        let mut returned = Vec::new();
        let mut left = Vec::new();
        for gateway in known::registered(view)?.into_iter().filter(|one| one.revision <= followed) {
            if gateway.is_connected() && !recent.contains(&gateway.id) {
                left.push(gateway.id);
            } else if !gateway.is_connected() && connected.contains(&gateway.id) {
                returned.push(gateway.id);
            }
        }

        let mut actions = Vec::new();
        for (mut gateways, is_connected) in [(returned, true), (left, false)] {
            gateways.truncate(GATEWAYS_MAX);
            if !gateways.is_empty() {
                actions.push(FleetAction::RecordGatewayPresence { gateways, is_connected });
            }
        }
        let gateways = self.departed(view)?;
        if !gateways.is_empty() {
            actions.push(FleetAction::ForgetGateways { gateways });
        }
        Ok(actions)
    }

    /// Returns the registered gateways that have had no session for their grace period, at most as
    /// many as fit in one command. Blocking.
    fn departed(&self, view: &View) -> Result<Vec<GatewayId>, TablesError> {
        let followed = self.0.published.borrow().index;
        let known = self.0.gateways().known(awake_clock::now());
        let noted =
            known::registered(view)?.into_iter().filter(|gateway| gateway.revision <= followed);
        Ok(noted
            .map(|gateway| gateway.id)
            .filter(|id| !known.contains(id))
            .take(GATEWAYS_MAX)
            .collect())
    }

    /// The log index up to which every gateway has applied the routes, including lost gateways
    /// within their grace period. `None` if there is no gateway. An index that changes no routes
    /// counts as applied once the index before it is.
    pub fn applied_routes(&self) -> watch::Receiver<Option<u64>> {
        self.0.applied_routes.subscribe()
    }

    /// Keeps routes up to date until the node stops.
    pub async fn publish(self, node: Node) -> Result<(), TablesError> {
        let mut feed = node.changes();
        let mut expiry = interval(EXPIRY_EVERY);
        loop {
            let shared = Arc::clone(&self.0);
            tokio::select! {
                items = feed.next_chunk(FEED_ITEMS_MAX) => {
                    let Some(items) = items else { return Ok(()) };
                    let view = node.view();
                    let next_at = Instant::now() + FOLLOW_EVERY;
                    // This may block, because a comparison holds the lock on the routes for a few
                    // milliseconds.
                    let follow = move || items.into_iter().try_for_each(|item| shared.follow(item, &view));
                    let Some(followed) = blocking(follow).await else { return Ok(()) };
                    followed?;
                    sleep_until(next_at).await;
                }
                _ = expiry.tick() => shared.publish_applied_routes(),
            }
        }
    }

    /// Serves a gateway until its session ends.
    pub async fn serve(
        &self,
        node: &Node,
        hello: GatewayHello,
        link: &mut Link<GatewayToServer, ServerToGateway>,
    ) {
        if let Err(server) = check_version(hello.version) {
            tracing::warn!(gateway = %hello.name, version = hello.version, "gateway refused, it speaks another version");
            send(link, ServerToGateway::Refused(Refusal::Version { server })).await.ok();
            return;
        }
        if let Err(refusal) = check_text("id", &hello.gateway.0)
            .and(check_text("region", &hello.region))
            .and(check_text("zone", &hello.zone))
        {
            tracing::warn!(gateway = %hello.name, ?refusal, "gateway refused");
            send(link, ServerToGateway::Refused(refusal)).await.ok();
            return;
        }

        let Some(session) = Session::open(Arc::clone(&self.0), &hello) else {
            tracing::warn!(gateway = %hello.name, gateways = GATEWAYS_MAX, "gateway turned away, there are too many");
            send(link, ServerToGateway::Busy { retry_after: RETRY_AFTER }).await.ok();
            return;
        };
        tracing::info!(gateway = %hello.name, zone = %hello.zone, state_version = %hello.state_version, "gateway connected");
        let Err(reason) = session.exchange_messages(node, &hello, link).await;
        tracing::info!(gateway = %hello.name, ?reason, "gateway disconnected");
    }
}

impl Shared {
    /// Applies an item of the change feed to the routes. `view` must include that item, and may be
    /// newer. Blocking.
    fn follow(&self, item: FeedItem, view: &View) -> Result<(), TablesError> {
        self.note_registrations(&item)?;
        self.recording.follow(&item)?;
        match item {
            FeedItem::StartOver(view) => {
                let routes = Routes::from_tables(&view, view.applied())?;
                self.replace(|_| Ok(Some((routes, true))))
            }
            FeedItem::Applied(batch) => self.replace(|routes| {
                let Some(mut routes) = routes else { return Ok(None) };
                let cluster = routes.state_version().cluster;
                let detached_changes = routes.detached_changes();
                let are_changed = !routes.update(&batch, view)?.is_empty()
                    || routes.sites_changed_at() == batch.index
                    || routes.detached_changes() != detached_changes
                    || routes.state_version().cluster != cluster;
                Ok(Some((routes, are_changed)))
            }),
        }
    }

    /// Starts tracking the gateways that any server has registered since the last item, so that
    /// departures wait for them, and stops waiting for those that are lost or removed. Blocking.
    fn note_registrations(&self, item: &FeedItem) -> Result<(), TablesError> {
        let followed = self.published.borrow().index;
        let now = awake_clock::now();
        match item {
            FeedItem::StartOver(view) => {
                for gateway in
                    known::registered(view)?.iter().filter(|gateway| gateway.revision > followed)
                {
                    self.gateways().remember(&gateway.id, &gateway.name, now);
                }
            }
            FeedItem::Applied(batch) => {
                for change in &batch.changes {
                    match change {
                        Change::Gateway(gateway) if gateway.is_lost => {
                            self.gateways().exclude(&gateway.id.0)
                        }
                        Change::Gateway(gateway) if gateway.revision > followed => {
                            self.gateways().remember(&gateway.id, &gateway.name, now);
                        }
                        Change::Removed(Table::Gateways, key) => {
                            if let [KeyPart::Text(id)] = key.0.as_slice() {
                                self.gateways().exclude(id);
                            }
                        }
                        _ => {}
                    }
                }
            }
        }
        Ok(())
    }

    /// Replaces the routes with those of a newer state, and publishes them. `change` returns the
    /// new routes and whether they differ. If it panics or fails, there are no routes until the
    /// task starts over.
    fn replace(
        &self,
        change: impl FnOnce(Option<Routes>) -> Result<Option<(Routes, bool)>, TablesError>,
    ) -> Result<(), TablesError> {
        let mut routes = self.routes.write();
        let Some((newest, are_changed)) = change(routes.take())? else { return Ok(()) };
        let state_version = newest.state_version();
        *routes = Some(newest);
        drop(routes);
        self.gateways().published(state_version, are_changed);
        self.published.send_if_modified(|published| {
            *published = state_version;
            are_changed
        });
        self.publish_applied_routes();
        Ok(())
    }

    fn gateways(&self) -> MutexGuard<'_, AppliedRoutes> {
        self.gateways.lock()
    }

    fn measured(&self) -> MutexGuard<'_, Measured> {
        self.measured.lock()
    }

    fn publish_applied_routes(&self) {
        // Hold the lock to the end, so that an earlier result cannot replace a later one.
        let mut gateways = self.gateways();
        let published = *self.published.borrow();
        let lowest = gateways.lowest(awake_clock::now());

        // Routes from an earlier generation of the cluster do not count as applied.
        let now =
            lowest.map(|lowest| if lowest.cluster == published.cluster { lowest.index } else { 0 });
        // State beyond the published index may have more gateways, from other servers or from
        // before a restart. So report no later index in that case.
        let may_have_more = published.index == 0
            || self.peers.as_ref().is_some_and(|peers| !peers.others().is_empty());
        let now = now.into_iter().chain(may_have_more.then_some(published.index)).min();
        self.applied_routes
            .send_if_modified(|applied_routes| std::mem::replace(applied_routes, now) != now);
    }
}

/// A gateway's session. The gateway counts as connected until this is dropped, and as lost for a
/// while after that.
struct Session {
    shared: Arc<Shared>,
    number: u64,
    /// The deployments whose requests the gateway sees.
    scopes: BTreeSet<Scope>,
}

impl Session {
    fn open(shared: Arc<Shared>, hello: &GatewayHello) -> Option<Self> {
        let held = (hello.state_version != StateVersion::default()).then(|| hello.oldest());
        let number = {
            let published = *shared.published.borrow();
            let mut gateways = shared.gateways();
            let number = (gateways.connected() < GATEWAYS_MAX)
                .then(|| gateways.connect(&hello.gateway, &hello.name, held))?;
            if hello.state_version > published {
                gateways.found_ahead(number);
            } else if held.is_none() {
                // The gateway has no table yet, and its first one may be the current one.
                gateways.sent(number, published, awake_clock::now());
            }
            number
        };

        shared.measured().open(number, hello);
        shared.publish_applied_routes();
        Some(Self { shared, number, scopes: Scope::of(&hello.serves) })
    }

    /// Sends route changes and handles the gateway's messages until either side ends the session.
    /// The error is the reason why it ended.
    async fn exchange_messages(
        &self,
        node: &Node,
        hello: &GatewayHello,
        link: &mut Link<GatewayToServer, ServerToGateway>,
    ) -> Result<Infallible, DisconnectReason> {
        let mut pace = UpdatePace::new(self.shared.published.subscribe());
        let admitted = known::admit(node, hello).await?;
        let (held, internal, surveyed) =
            survey::gateway(node, hello, link).await.map_err(|error| {
                tracing::warn!(gateway = %hello.name, %error, "failed to survey a gateway");
                DisconnectReason::NotSurveyed
            })?;
        let index_min = admitted.max(surveyed);
        let mut gateway = GatewayRoutes::new(hello).holding(held).holding_internal(internal);
        let mut recording = self.shared.recording.session(hello);

        let mut heartbeat = interval(HEARTBEAT_EVERY.as_duration());
        let mut silent_at = Instant::now() + SILENCE_MAX.as_duration();

        loop {
            let about_recording =
                OptionFuture::from(recording.as_mut().map(RecordingSession::next));
            tokio::select! {
                // Before the first comparison, this server may not know of a ban on recording.
                Some(Some(message)) = about_recording, if gateway.is_compared() => {
                    send(link, message).await?;
                }
                due = pace.due(), if !gateway.is_unacknowledged() => {
                    due?;
                    if self.shared.published.borrow().index < index_min {
                        pace.wait_for_routes(link).await?;
                    } else {
                        gateway = self.send_changes(node, hello, gateway, &mut pace, link).await?;
                    }
                }
                message = timeout_at(silent_at, link.incoming.next()) => {
                    silent_at = Instant::now() + SILENCE_MAX.as_duration();
                    let message = message.map_err(|_| DisconnectReason::Silent)?.ok_or(DisconnectReason::ConnectionClosed)?;
                    self.receive(node, message, &mut gateway, &mut pace, recording.as_mut())?;
                }
                _ = heartbeat.tick() => {
                    if gateway.is_unacknowledged() && pace.sent_at.elapsed() > SILENCE_MAX.as_duration() {
                        return Err(DisconnectReason::RoutesUnacknowledged);
                    }
                    send(link, ServerToGateway::Heartbeat).await?;
                    // Before the first comparison, the gateway's services are not known.
                    if gateway.is_compared() {
                        send(link, ServerToGateway::ReadTraffic).await?;
                    }
                    // The leader may have unregistered the gateway just as it reconnected.
                    if !known::is_registered(&node.view(), hello)? {
                        known::admit(node, hello).await?;
                    }
                }
            }
        }
    }

    /// Sends the changes, if any, to the routes that the gateway serves.
    async fn send_changes(
        &self,
        node: &Node,
        hello: &GatewayHello,
        gateway: GatewayRoutes,
        pace: &mut UpdatePace,
        link: &mut Link<GatewayToServer, ServerToGateway>,
    ) -> Result<GatewayRoutes, DisconnectReason> {
        let (gateway, step, took) =
            self.compare(gateway).await.ok_or(DisconnectReason::ComparisonFailed)?;
        pace.next_update =
            Instant::now() + (UPDATE_EVERY_COMPARISONS * took).clamp(UPDATE_EVERY, UPDATE_WITHIN);
        if step != Step::Stale {
            pace.behind_since = None;
        }
        match step {
            Step::Wait => self.note_progress(&gateway),
            Step::Stale => {
                if let Some(refusal) = restored_state::refusal(node, gateway.sent()).await {
                    tracing::warn!(
                        ?refusal,
                        hint = restored_state::WAY_OUT,
                        or = OTHER_CLUSTER,
                        "gateway refused"
                    );
                    // Register the gateway again. This session is too short for other servers to
                    // learn of it, but they must keep waiting for the gateway too.
                    known::register(node, hello).await?;
                    send(link, ServerToGateway::Refused(refusal)).await.ok();
                    return Err(DisconnectReason::AheadOfCluster);
                }
                pace.wait_for_routes(link).await?;
            }
            Step::Send(update) => {
                self.note_sent(gateway.applied_routes());
                for frame in update.into_frames(FRAME_BYTES_MAX) {
                    send(link, ServerToGateway::Routes(frame)).await?;
                }
                pace.sent_at = Instant::now();
            }
        }
        Ok(gateway)
    }

    /// Handles a message from the gateway.
    fn receive(
        &self,
        node: &Node,
        message: GatewayToServer,
        gateway: &mut GatewayRoutes,
        pace: &mut UpdatePace,
        recording: Option<&mut RecordingSession>,
    ) -> Result<(), DisconnectReason> {
        self.shared.gateways().note_alive(self.number);
        match message {
            GatewayToServer::Routed { state_version } => {
                if gateway.acknowledge(state_version) {
                    self.note_progress(gateway);
                }
            }
            GatewayToServer::Saved { state_version } => {
                gateway.saved(state_version);
                self.note_progress(gateway);
            }
            GatewayToServer::SnapshotWanted => {
                gateway.start_over();
                pace.compare_again_after(SNAPSHOT_EVERY);
            }
            // Ignore measurements for services whose routes the gateway was not sent, such as those
            // of other environments.
            GatewayToServer::Trials(mut reports) => {
                reports.retain(|report| gateway.has_service(&report.service));
                self.shared.measured().record_trials(self.number, reports, awake_clock::now());
            }
            GatewayToServer::Recent(mut totals) => {
                totals.retain(|totals| gateway.has_service(&totals.service));
                self.shared.measured().record_recent(self.number, totals, awake_clock::now());
            }
            GatewayToServer::Traffic(mut period) => {
                period.services.retain(|(service, _)| gateway.has_service(service));
                self.shared.traffic.add_traffic(&self.scopes, period, node.now());
            }
            GatewayToServer::Recorded { deployment, requests } => {
                if let Some(recording) = recording {
                    recording.answered(&deployment, requests, |key| gateway.has_service(key));
                }
            }
            GatewayToServer::Expiring(file) => {
                self.shared.measured().record_expiring(self.number, file, awake_clock::now());
            }
            GatewayToServer::Heartbeat | GatewayToServer::Holds(_) => {}
            GatewayToServer::Hello(_) => return Err(DisconnectReason::SecondHello),
        }
        Ok(())
    }

    /// Compares the gateway's table with the routes on a blocking thread. Also returns how long
    /// that took. Returns `None` if the comparison failed.
    async fn compare(&self, mut gateway: GatewayRoutes) -> Option<(GatewayRoutes, Step, Duration)> {
        let shared = Arc::clone(&self.shared);
        let compare = move || {
            let routes = shared.routes.read();
            let began = Instant::now();
            let step = routes.as_ref().map_or(Step::Wait, |routes| gateway.next(routes));
            (gateway, step, began.elapsed())
        };
        tokio::task::spawn_blocking(compare).await.ok()
    }

    fn note_sent(&self, applied_routes: StateVersion) {
        self.shared.gateways().sent(self.number, applied_routes, awake_clock::now());
        self.shared.publish_applied_routes();
    }

    fn note_progress(&self, gateway: &GatewayRoutes) {
        if gateway.is_confirmed() {
            self.shared.gateways().confirmed(self.number, gateway.applied_routes());
        } else if gateway.is_compared() {
            self.shared.gateways().advanced(
                self.number,
                gateway.applied_routes(),
                awake_clock::now(),
            );
        }
        self.shared.publish_applied_routes();
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.shared.measured().close(self.number);
        self.shared.gateways().disconnect(self.number, awake_clock::now());
        self.shared.publish_applied_routes();
    }
}

/// Paces the updates of one gateway.
struct UpdatePace {
    /// Marked as changed to force a comparison even though the routes are unchanged.
    published: watch::Receiver<StateVersion>,
    /// The earliest time of the next comparison.
    next_update: Instant,
    /// The time at which routes were last sent.
    sent_at: Instant,
    /// The time since which this server has been behind the gateway's state version, if it is
    /// behind.
    behind_since: Option<Instant>,
}

impl UpdatePace {
    /// The first update is due at once.
    fn new(mut published: watch::Receiver<StateVersion>) -> Self {
        published.mark_changed();
        let now = Instant::now();
        Self { published, next_update: now, sent_at: now, behind_since: None }
    }

    /// Waits until the next comparison is due.
    async fn due(&mut self) -> Result<(), DisconnectReason> {
        sleep_until(self.next_update).await;
        self.published.changed().await.map_err(|_| DisconnectReason::ServerStopping)
    }

    /// Schedules another comparison soon, because this server's routes lag behind. If they lag for
    /// too long, sends the gateway to another server.
    async fn wait_for_routes(
        &mut self,
        link: &mut Link<GatewayToServer, ServerToGateway>,
    ) -> Result<(), DisconnectReason> {
        if self.behind_since.get_or_insert_with(Instant::now).elapsed() > SILENCE_MAX.as_duration()
        {
            send(link, ServerToGateway::Busy { retry_after: RETRY_AFTER }).await.ok();
            return Err(DisconnectReason::ServerBehind);
        }
        self.compare_again_after(BEHIND_EVERY);
        Ok(())
    }

    fn compare_again_after(&mut self, delay: Duration) {
        self.next_update = Instant::now() + delay;
        self.published.mark_changed();
    }
}

async fn send(
    link: &mut Link<GatewayToServer, ServerToGateway>,
    message: ServerToGateway,
) -> Result<(), DisconnectReason> {
    match timeout(SILENCE_MAX.as_duration(), link.outgoing.send(message)).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(DisconnectReason::NotReading),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

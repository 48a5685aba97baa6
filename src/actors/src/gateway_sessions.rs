//! The gateways connected to this server: publishes routes to them, and says which routes all of them obey. Knows nothing of agents.

mod known;
mod obeyed;

use std::{
    convert::Infallible,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
    time::Duration,
};

use futures::{SinkExt as _, StreamExt as _};
use tokio::{
    sync::watch,
    time::{Instant, interval, sleep_until, timeout, timeout_at},
};

use swell_model::{
    cluster::Cluster,
    interfaces::Link,
    rollout::assignment::StateVersion,
    routing::messages::{GatewayHello, GatewayToServer, ServerToGateway},
    tables::TablesError,
    units::Millis,
    wire::{FRAME_BYTES_MAX, HEARTBEAT_EVERY, PROTOCOL_VERSION, Refusal, SILENCE_MAX},
};
use swell_projections::routes::{GatewayRoutes, Routes, Step};
use swell_raft::{FeedItem, Node, View};

use super::{disconnect_reason::DisconnectReason, restored_state, session_bounds::check_text, supervise::blocking};
use known::KnownGateways;
pub(super) use obeyed::GATEWAY_GRACE;
use obeyed::ObeyedRoutes;

/// The most gateways of one server: each is compared with every change of routes that it serves.
const GATEWAYS_MAX: usize = 1024;

/// The least time between two updates of the routes, and the most items of the change feed in one. Each update wakes a thread, which takes
/// longer than a small batch does.
const FOLLOW_EVERY: Duration = Duration::from_millis(5);
const FEED_ITEMS_MAX: usize = 256;

/// The least time between two updates of one gateway: what changes meanwhile is sent as one update.
const UPDATE_EVERY: Duration = Duration::from_millis(10);

/// The same, as a multiple of what comparing took: services with thousands of instances change many times a second while a wave goes on,
/// and take some milliseconds for each gateway.
const UPDATE_EVERY_COMPARISONS: u32 = 50;

/// However long comparing takes, a gateway waits no longer for what changed.
const UPDATE_WITHIN: Duration = Duration::from_millis(250);

/// The least time between two whole tables that one gateway asks for.
const SNAPSHOT_EVERY: Duration = Duration::from_secs(1);

/// How often a server that lags behind a gateway compares again.
const BEHIND_EVERY: Duration = Duration::from_millis(100);

/// How often lost gateways are looked at.
const EXPIRY_EVERY: Duration = Duration::from_secs(1);

/// How long a gateway waits that this server cannot take now.
const RETRY_AFTER: Millis = Millis::from_secs(5);

/// Serves gateways' sessions, from routes that a task of its own keeps up to date. Cheap to clone.
#[derive(Clone)]
pub(super) struct GatewaySessions(Arc<Shared>);

struct Shared {
    /// `None` before the first view of state.
    routes: RwLock<Option<Routes>>,
    /// State version of `routes`; the default before the first view. Who waits for a change of it is woken only when routes change.
    published: watch::Sender<StateVersion>,
    gateways: Mutex<ObeyedRoutes>,
    known: Mutex<KnownGateways>,
    obeyed: watch::Sender<Option<u64>>,
}

impl GatewaySessions {
    /// A gateway counts for `grace` without a confirmation; [`GATEWAY_GRACE`] in production. Which gateways there are is kept in the file
    /// `known`, so that a server that starts again waits for those that are not back yet. Blocking.
    pub fn new(grace: Duration, known: PathBuf) -> Self {
        let (published, _) = watch::channel(StateVersion::default());
        let (obeyed, _) = watch::channel(None);
        let (mut gateways, known) = (ObeyedRoutes::new(grace), KnownGateways::load(known));
        gateways.remember(known.gateways(), Instant::now());
        let (gateways, known) = (Mutex::new(gateways), Mutex::new(known));
        let this = Self(Arc::new(Shared { routes: RwLock::default(), published, gateways, known, obeyed }));
        this.0.publish_obeyed();
        this
    }

    /// The log index up to which every gateway obeys routes, those within their grace among them; `None` without any. An index without
    /// a change of routes counts as obeyed with the one before it.
    pub fn obeyed(&self) -> watch::Receiver<Option<u64>> {
        self.0.obeyed.subscribe()
    }

    /// Keeps routes up to date until the node stops.
    ///
    /// # Errors
    /// When state cannot be read.
    pub async fn publish(self, node: Node) -> Result<(), TablesError> {
        let mut feed = node.changes();
        let mut expiry = interval(EXPIRY_EVERY);
        loop {
            let shared = Arc::clone(&self.0);
            tokio::select! {
                items = feed.next_chunk(FEED_ITEMS_MAX) => {
                    let Some(items) = items else { return Ok(()) };
                    let (view, next_at) = (node.view(), Instant::now() + FOLLOW_EVERY);
                    // Those who compare hold the routes for some milliseconds.
                    let follow = move || items.into_iter().try_for_each(|item| shared.follow(item, &view));
                    let Some(followed) = blocking(follow).await else { return Ok(()) };
                    followed?;
                    sleep_until(next_at).await;
                }
                _ = expiry.tick() => {
                    shared.publish_obeyed();
                    let Some(()) = blocking(move || shared.save_known()).await else { return Ok(()) };
                }
            }
        }
    }

    /// Serves a gateway until its session ends.
    pub async fn serve(&self, node: &Node, hello: GatewayHello, link: &mut Link<GatewayToServer, ServerToGateway>) {
        if hello.version != PROTOCOL_VERSION {
            tracing::warn!(gateway = %hello.name, version = hello.version, "gateway refused, it speaks another version");
            send(link, ServerToGateway::Refused(Refusal::Version { server: PROTOCOL_VERSION })).await.ok();
            return;
        }
        if let Err(refusal) = check_text("id", &hello.gateway.0).and(check_text("zone", &hello.zone)) {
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
        let Err(reason) = session.exchange_messages(node, GatewayRoutes::new(&hello), link).await;
        tracing::info!(gateway = %hello.name, ?reason, "gateway disconnected");
    }
}

impl Shared {
    /// Updates the routes by an item of the change feed. `view` shows that item, or a later state. Blocking.
    fn follow(&self, item: FeedItem, view: &View) -> Result<(), TablesError> {
        match item {
            FeedItem::StartOver(view) => {
                let routes = Routes::from_tables(&view, view.applied())?;
                self.replace(|_| Ok(Some((routes, true))))
            }
            FeedItem::Applied(batch) => self.replace(|routes| {
                let Some(mut routes) = routes else { return Ok(None) };
                let cluster = routes.state_version().cluster;
                let are_changed = !routes.update(&batch, view)?.is_empty() || routes.state_version().cluster != cluster;
                Ok(Some((routes, are_changed)))
            }),
        }
    }

    /// Replaces the routes by those of a newer state and publishes them; `change` says whether they differ. After a panic or an error in it
    /// there are none until the task starts over.
    fn replace(
        &self,
        change: impl FnOnce(Option<Routes>) -> Result<Option<(Routes, bool)>, TablesError>,
    ) -> Result<(), TablesError> {
        let mut routes = self.routes.write().unwrap_or_else(PoisonError::into_inner);
        let Some((newest, are_changed)) = change(routes.take())? else { return Ok(()) };
        let state_version = newest.state_version();
        *routes = Some(newest);
        drop(routes);
        self.gateways().published(state_version, are_changed);
        self.published.send_if_modified(|published| {
            *published = state_version;
            are_changed
        });
        self.publish_obeyed();
        Ok(())
    }

    fn gateways(&self) -> MutexGuard<'_, ObeyedRoutes> {
        self.gateways.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the list of gateways that count, where it changed. Blocking.
    fn save_known(&self) {
        let now = self.gateways().known();
        self.known.lock().unwrap_or_else(PoisonError::into_inner).save(now);
    }

    fn publish_obeyed(&self) {
        // Held to the end, so that an earlier result cannot replace a later one.
        let mut gateways = self.gateways();
        let cluster = self.published.borrow().cluster;
        let lowest = gateways.lowest(Instant::now());
        // Of a former generation of the cluster nothing counts.
        let now = lowest.map(|lowest| if lowest.cluster == cluster { lowest.index } else { 0 });
        self.obeyed.send_if_modified(|obeyed| std::mem::replace(obeyed, now) != now);
    }
}

/// A gateway's session, which counts until it is dropped, and as lost for a while after.
struct Session {
    shared: Arc<Shared>,
    number: u64,
}

impl Session {
    fn open(shared: Arc<Shared>, hello: &GatewayHello) -> Option<Self> {
        let held = (hello.state_version != StateVersion::default()).then(|| hello.oldest());
        let number = {
            let published = *shared.published.borrow();
            let mut gateways = shared.gateways();
            let number = (gateways.connected() < GATEWAYS_MAX).then(|| gateways.connect(&hello.gateway, &hello.name, held))?;
            if hello.state_version > published {
                gateways.found_ahead(number);
            } else if held.is_none() {
                // Its first table may be the present one.
                gateways.sent(number, published, Instant::now());
            }
            number
        };
        shared.publish_obeyed();
        Some(Self { shared, number })
    }

    /// Sends what changes and takes what the gateway says, until either side ends the session. The error says why it ended.
    async fn exchange_messages(
        &self,
        node: &Node,
        mut gateway: GatewayRoutes,
        link: &mut Link<GatewayToServer, ServerToGateway>,
    ) -> Result<Infallible, DisconnectReason> {
        let mut pace = UpdatePace::new(self.shared.published.subscribe());
        // Departures up to here did not wait for this gateway: older routes may lead to instances that are gone.
        let index_min = Cluster::load(&node.view()).map_or_else(|_| node.view().applied(), |cluster| cluster.revision);
        let mut heartbeat = interval(HEARTBEAT_EVERY.as_duration());
        let mut silent_at = Instant::now() + SILENCE_MAX.as_duration();
        loop {
            tokio::select! {
                due = pace.due(), if !gateway.is_unacknowledged() => {
                    due?;
                    if self.shared.published.borrow().index < index_min {
                        pace.wait_for_routes(link).await?;
                    } else {
                        gateway = self.send_changes(node, gateway, &mut pace, link).await?;
                    }
                }
                message = timeout_at(silent_at, link.incoming.next()) => {
                    silent_at = Instant::now() + SILENCE_MAX.as_duration();
                    let message = message.map_err(|_| DisconnectReason::Silent)?.ok_or(DisconnectReason::ConnectionClosed)?;
                    self.receive(message, &mut gateway, &mut pace)?;
                }
                _ = heartbeat.tick() => {
                    if gateway.is_unacknowledged() && pace.sent_at.elapsed() > SILENCE_MAX.as_duration() {
                        return Err(DisconnectReason::RoutesUnacknowledged);
                    }
                    send(link, ServerToGateway::Heartbeat).await?;
                }
            }
        }
    }

    /// Sends what changed of the routes that the gateway serves, if anything did.
    async fn send_changes(
        &self,
        node: &Node,
        gateway: GatewayRoutes,
        pace: &mut UpdatePace,
        link: &mut Link<GatewayToServer, ServerToGateway>,
    ) -> Result<GatewayRoutes, DisconnectReason> {
        let (gateway, step, took) = self.compare(gateway).await.ok_or(DisconnectReason::ComparisonFailed)?;
        pace.next_update = Instant::now() + (UPDATE_EVERY_COMPARISONS * took).clamp(UPDATE_EVERY, UPDATE_WITHIN);
        pace.behind_since = pace.behind_since.filter(|_| step == Step::Stale);
        match step {
            Step::Wait => self.note_progress(&gateway),
            Step::Stale => {
                if let Some(refusal) = restored_state::refusal(node, gateway.sent()).await {
                    tracing::warn!(?refusal, hint = restored_state::WAY_OUT, "gateway refused");
                    send(link, ServerToGateway::Refused(refusal)).await.ok();
                    return Err(DisconnectReason::AheadOfCluster);
                }
                pace.wait_for_routes(link).await?;
            }
            Step::Send(update) => {
                self.note_sent(gateway.obeyed());
                for frame in update.into_frames(FRAME_BYTES_MAX) {
                    send(link, ServerToGateway::Routes(frame)).await?;
                }
                pace.sent_at = Instant::now();
            }
        }
        Ok(gateway)
    }

    /// Takes what the gateway says.
    fn receive(
        &self,
        message: GatewayToServer,
        gateway: &mut GatewayRoutes,
        pace: &mut UpdatePace,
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
            GatewayToServer::Heartbeat => {}
            GatewayToServer::Hello(_) => return Err(DisconnectReason::SecondHello),
        }
        Ok(())
    }

    /// Compares what the gateway holds with the routes, on a thread that may block, and says how long that took. `None` when that failed.
    async fn compare(&self, mut gateway: GatewayRoutes) -> Option<(GatewayRoutes, Step, Duration)> {
        let shared = Arc::clone(&self.shared);
        let compare = move || {
            let routes = shared.routes.read().unwrap_or_else(PoisonError::into_inner);
            let began = Instant::now();
            let step = routes.as_ref().map_or(Step::Wait, |routes| gateway.next(routes));
            (gateway, step, began.elapsed())
        };
        tokio::task::spawn_blocking(compare).await.ok()
    }

    fn note_sent(&self, obeyed: StateVersion) {
        self.shared.gateways().sent(self.number, obeyed, Instant::now());
        self.shared.publish_obeyed();
    }

    fn note_progress(&self, gateway: &GatewayRoutes) {
        if gateway.is_confirmed() {
            self.shared.gateways().confirmed(self.number, gateway.obeyed());
        } else if gateway.is_compared() {
            self.shared.gateways().advanced(self.number, gateway.obeyed(), Instant::now());
        }
        self.shared.publish_obeyed();
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.shared.gateways().disconnect(self.number, Instant::now());
        self.shared.publish_obeyed();
    }
}

/// Paces the updates of one gateway.
struct UpdatePace {
    /// Marked as changed where routes are to be compared although they stand.
    published: watch::Receiver<StateVersion>,
    /// Routes are not compared before.
    next_update: Instant,
    /// When routes were sent last.
    sent_at: Instant,
    /// Since when this server has been behind what the gateway follows, if it is.
    behind_since: Option<Instant>,
}

impl UpdatePace {
    /// The first update is due at once.
    fn new(mut published: watch::Receiver<StateVersion>) -> Self {
        published.mark_changed();
        let now = Instant::now();
        Self { published, next_update: now, sent_at: now, behind_since: None }
    }

    /// Waits until routes are to be compared.
    async fn due(&mut self) -> Result<(), DisconnectReason> {
        sleep_until(self.next_update).await;
        self.published.changed().await.map_err(|_| DisconnectReason::ServerStopping)
    }

    /// Compares again soon, since the routes of this server lag. Sends the gateway to another server when they do for long.
    async fn wait_for_routes(&mut self, link: &mut Link<GatewayToServer, ServerToGateway>) -> Result<(), DisconnectReason> {
        if self.behind_since.get_or_insert_with(Instant::now).elapsed() > SILENCE_MAX.as_duration() {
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

async fn send(link: &mut Link<GatewayToServer, ServerToGateway>, message: ServerToGateway) -> Result<(), DisconnectReason> {
    match timeout(SILENCE_MAX.as_duration(), link.outgoing.send(message)).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(DisconnectReason::NotReading),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

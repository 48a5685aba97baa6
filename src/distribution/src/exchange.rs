//! Sends the requests that the selector chooses, and feeds it the neighbors' announcements and the
//! outcomes of requests. The selector makes all the decisions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinSet},
    time::sleep,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    archive::Archive,
    error::{FetchError, SourceError},
    remote::Remote,
    state::{Download, State},
};
use crate::selector::{ANNOUNCE_EVERY_MS, Outcome, Request, Selector, Source};
use swell_system::{backoff::Backoff, error_chain::chain};
use swell_wire::distribution::{FetchRole, FetchedBytes, Peer, PieceSet};

/// Maximum interval between polls of the selector, so that its time-based decisions are carried
/// out.
const TICK: Duration = Duration::from_millis(100);

/// Failed requests to the servers, with no piece arriving in between, after which the attempt
/// fails.
const UPSTREAM_FAILURES_MAX: u32 = 4;

/// Initial and maximum delay before reconnecting to a neighbor's announcements.
const LISTEN_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Maximum announcements queued for the selector. While the queue is full, the neighbors' streams
/// are not read.
const ANNOUNCEMENTS_MAX: usize = 64;

/// A neighbor that sends more than this many bytes at once is flooding. The longest bitmap has 512
/// bytes.
const CHUNK_BYTES_MAX: usize = 4096;

/// A neighbor's target number and the pieces that it has. The pieces are `None` if the neighbor is
/// unreachable.
type Announcement = (u32, Option<PieceSet>);

/// The parts that every request of one artifact needs. Cheap to clone.
#[derive(Clone)]
struct Transfers {
    state: Arc<State>,
    download: Arc<Download>,
    archive: Arc<Archive>,
    is_early: bool,
}

struct Neighbor {
    peer: Peer,
    remote: Remote,
    is_unreachable: bool,
    _listening: DropGuard,
}

struct Exchange {
    transfers: Transfers,
    selector: Selector,
    clock: Instant,
    role: FetchRole,
    neighbors: BTreeMap<u32, Neighbor>,
    caches: Vec<(Peer, Remote)>,
    running: JoinSet<(Request, Result<FetchedBytes, FetchError>)>,
    open: BTreeMap<Request, AbortHandle>,
    upstream_failures: u32,
    received: FetchedBytes,
    announce: mpsc::Sender<Announcement>,
}

/// Fetches the pieces that `archive` lacks.
pub(crate) async fn complete(
    state: &Arc<State>,
    download: &Arc<Download>,
    archive: &Arc<Archive>,
    is_early: bool,
) -> Result<(), FetchError> {
    let (announce, mut announced) = mpsc::channel(ANNOUNCEMENTS_MAX);
    let mut plans = state.plan.subscribe();
    let stall_spread_ms = state
        .present_plan()
        .entries(download.wanted)
        .next()
        .map_or(0, |(swarm, _)| swarm.stall_spread_ms);
    let selector = Selector::new(
        archive.pieces.borrow().clone(),
        is_early,
        stall_spread_ms,
        fastrand::u64(..),
    );

    let mut exchange = Exchange {
        transfers: Transfers {
            state: Arc::clone(state),
            download: Arc::clone(download),
            archive: Arc::clone(archive),
            is_early,
        },
        selector,
        clock: Instant::now(),
        role: FetchRole::Direct,
        neighbors: BTreeMap::new(),
        caches: Vec::new(),
        running: JoinSet::new(),
        open: BTreeMap::new(),
        upstream_failures: 0,
        received: FetchedBytes::default(),
        announce,
    };

    exchange.follow_plan();
    while !exchange.selector.pieces().is_complete() {
        exchange.ask();
        tokio::select! {
            Some(joined) = exchange.running.join_next() => match joined {
                Ok((request, result)) => exchange.on_end(request, result)?,
                Err(error) if error.is_cancelled() => {}
                Err(_) => return Err(FetchError::Stopping),
            },
            Some((target, pieces)) = announced.recv() => exchange.on_announcement(target, pieces),
            Ok(()) = plans.changed() => exchange.follow_plan(),
            () = sleep(TICK) => {}
        }
    }

    let FetchedBytes { servers, caches, peers } = exchange.received;
    let took_ms = exchange.now();
    tracing::info!(artifact = %archive.artifact.digest, is_early, took_ms, from_servers = servers, from_caches = caches, from_peers = peers, "fetched");
    Ok(())
}

impl Exchange {
    fn now(&self) -> u64 {
        self.clock.elapsed().as_millis() as u64
    }

    /// Updates the role, neighbors and caches from the current plan. An artifact that is not in the
    /// plan is fetched from upstream.
    fn follow_plan(&mut self) {
        let Transfers { state, download, .. } = self.transfers.clone();
        let plan = state.present_plan();
        let digest = download.wanted;
        let dropped = download.dropped.lock().clone();
        let entry = plan.entries(digest).next();
        self.role = entry.map_or(FetchRole::Direct, |(_, planned)| planned.role);

        let listed = entry.iter().flat_map(|(swarm, _)| &swarm.neighbors);
        let listed: Vec<&Peer> = listed.filter(|peer| !dropped.contains(&peer.target)).collect();
        let gone = self.neighbors.extract_if(.., |_, neighbor| !listed.contains(&&neighbor.peer));
        let gone: BTreeSet<_> = gone.map(|(target, _)| target).collect();
        for target in gone {
            self.forget(target);
        }
        for peer in listed {
            if !self.neighbors.contains_key(&peer.target)
                && let Some(remote) = Remote::neighbor(&state.options.key, peer)
            {
                let stop = CancellationToken::new();
                tokio::spawn(self.transfers.clone().listen(
                    peer.target,
                    remote.clone(),
                    self.announce.clone(),
                    stop.clone(),
                ));
                let neighbor = Neighbor {
                    peer: peer.clone(),
                    remote,
                    is_unreachable: false,
                    _listening: stop.drop_guard(),
                };
                self.neighbors.insert(peer.target, neighbor);
            }
        }

        let connect = |cache: Peer| {
            let known = self
                .caches
                .iter()
                .find(|(known, _)| *known == cache)
                .map(|(_, remote)| remote.clone());
            let remote = known.or_else(|| {
                Remote::cache(&state.options.key, &cache, state.options.name.clone())
            })?;
            Some((cache, remote))
        };

        self.caches = plan
            .caches_for(digest)
            .into_iter()
            .filter(|cache| !dropped.contains(&cache.target))
            .filter_map(connect)
            .collect();
    }

    fn forget(&mut self, neighbor: u32) {
        self.on_announcement(neighbor, None);
        let now = self.now();
        for (request, transfer) in
            self.open.extract_if(.., |request, _| request.source == Source::Neighbor(neighbor))
        {
            transfer.abort();
            self.selector.ended(request, Outcome::Failed, now);
        }
    }

    fn on_announcement(&mut self, target: u32, pieces: Option<PieceSet>) {
        let neighbor = self
            .neighbors
            .get_mut(&target)
            .map(|neighbor| neighbor.is_unreachable = pieces.is_none());
        let pieces =
            neighbor.and(pieces).unwrap_or_else(|| PieceSet::empty(self.selector.pieces().total()));
        self.selector.announced(target, &pieces);
    }

    fn ask(&mut self) {
        let is_cut_off = self.neighbors.values().all(|neighbor| neighbor.is_unreachable);
        let role = self.role.unless_cut_off(is_cut_off, self.transfers.is_early);
        let now = self.now();
        while let Some(request) = self.selector.next(role, now) {
            let transfers = self.transfers.clone();
            let sources = self.sources(request.source);
            let transfer = self.running.spawn(async move {
                let copy = |source| transfers.copy(source, request.piece);
                match (request.source, sources.first()) {
                    (Source::Neighbor(_), Some(neighbor)) => {
                        (request, copy(neighbor.clone()).await)
                    }
                    _ => (request, transfers.state.upstream.ask(sources, copy).await),
                }
            });
            self.open.insert(request, transfer);
        }
    }

    /// The machines that are tried for a request, in order.
    fn sources(&self, source: Source) -> Vec<Remote> {
        match source {
            Source::Neighbor(target) => {
                Vec::from_iter(self.neighbors.get(&target).map(|neighbor| neighbor.remote.clone()))
            }
            Source::Upstream
                if self.caches.is_empty() || self.selector.has_left_caches(self.now()) =>
            {
                self.transfers.state.upstream.servers(None).collect()
            }
            Source::Upstream => self.caches.iter().map(|(_, remote)| remote.clone()).collect(),
        }
    }

    fn on_end(
        &mut self,
        request: Request,
        result: Result<FetchedBytes, FetchError>,
    ) -> Result<(), FetchError> {
        self.open.remove(&request);
        let outcome = match result.as_ref().map_err(FetchError::of_source) {
            Ok(bytes) => {
                self.received += *bytes;
                Outcome::Received
            }
            Err(Some(SourceError::Busy)) => Outcome::Busy,
            Err(Some(_)) => Outcome::Failed,
            Err(None) => return result.map(drop),
        };

        for useless in self.selector.ended(request, outcome, self.now()) {
            self.open.remove(&useless).inspect(|transfer| transfer.abort());
        }
        match outcome {
            Outcome::Received => self.upstream_failures = 0,
            Outcome::Failed => {
                // Count only failures of servers, because a failure of a cache just falls back to
                // the servers.
                let are_servers =
                    self.sources(request.source).iter().any(|source| source.target.is_none());
                self.upstream_failures += u32::from(are_servers);
                // The source may have been dropped for sending wrong bytes.
                self.follow_plan();
            }
            Outcome::Busy => {}
        }
        if self.upstream_failures >= UPSTREAM_FAILURES_MAX { result.map(drop) } else { Ok(()) }
    }
}

impl Transfers {
    /// Fetches one piece, and reports the outcome. A cache or neighbor that sends wrong bytes is no
    /// longer used for this artifact.
    async fn copy(&self, source: Remote, piece: u32) -> Result<FetchedBytes, FetchError> {
        let digest = self.archive.artifact.digest;
        let copied = source.copy_piece(&self.archive, piece, self.is_early).await;
        self.state.news.add(self.state.rollout_of(self.download.wanted), |report| match &copied {
            Ok(bytes) => {
                report.bytes += *bytes;
                report.reached.extend(source.target);
            }
            Err(error) => match error.of_source() {
                Some(SourceError::WrongBytes) => {
                    tracing::error!(artifact = %digest, piece, source = source.name, "a source sent wrong bytes, asking others");
                    self.download.dropped.lock().extend(source.target);
                    report.dropped.extend(source.target);
                }
                Some(SourceError::Unreachable(_)) => report.unreachable.extend(source.target),
                _ => tracing::debug!(artifact = %digest, piece, error = chain(error), "failed to fetch a piece"),
            },
        });
        copied
    }

    /// Listens to a neighbor's announcements until `stop`. The first connection attempt continues
    /// after `stop`, so that even a short fetch detects a blocked port.
    async fn listen(
        self,
        target: u32,
        neighbor: Remote,
        announce: mpsc::Sender<Announcement>,
        stop: CancellationToken,
    ) {
        let digest = self.archive.artifact.digest;
        let total = self.archive.pieces.borrow().total();
        let rollout = self.state.rollout_of(self.download.wanted);
        let mut backoff = LISTEN_BACKOFF;
        let mut reported = None;
        loop {
            let opened = neighbor.announcements(digest).await;
            let is_reached = !matches!(opened, Err(SourceError::Unreachable(_)));
            if reported.replace(is_reached) != Some(is_reached) {
                self.state.news.add(rollout, |report| {
                    if is_reached { &mut report.reached } else { &mut report.unreachable }
                        .push(target)
                });
            }
            let listened = stop.run_until_cancelled(async {
                if let Ok(stream) = opened {
                    forward(stream, target, total, &announce).await;
                }
                announce.send((target, is_reached.then(|| PieceSet::empty(total)))).await.ok();
                sleep(backoff.next_delay()).await;
            });
            if listened.await.is_none() {
                return;
            }
        }
    }
}

/// Forwards the newest bitmap of `stream` to the selector, until the stream ends.
async fn forward(
    mut stream: reqwest::Response,
    target: u32,
    total: u32,
    announce: &mpsc::Sender<Announcement>,
) {
    let length = total.div_ceil(8).max(1) as usize;
    let mut buffer = Vec::new();
    while let Ok(Some(chunk)) = stream.chunk().await
        && chunk.len() <= CHUNK_BYTES_MAX
    {
        buffer.extend_from_slice(&chunk);
        let whole = buffer.len() - buffer.len() % length;
        if let Some(newest) = buffer[..whole].rchunks(length).next() {
            announce.send((target, Some(PieceSet::from_bytes(total, newest)))).await.ok();
        }
        buffer.drain(..whole);
        // Limit the rate, so that a flooding neighbor is read at most twice as fast as an honest
        // one writes.
        sleep(Duration::from_millis(ANNOUNCE_EVERY_MS / 2)).await;
    }
}

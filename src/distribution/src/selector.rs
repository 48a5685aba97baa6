//! Decides which piece a target requests next, and from which source. This module does no I/O, so
//! both the agent and the simulator can drive it.
//!
//! Pieces are requested rarest first, judged by what the target's own neighbors have (Cohen,
//! "Incentives build robustness in BitTorrent", 2003). Times are milliseconds of a monotonic clock.

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use swell_wire::distribution::{FetchRole, PieceSet, plan::scramble};

/// The maximum number of pieces that a target uploads to its neighbors at once.
pub const UPLOADS_MAX: usize = 3;

/// The maximum number of pieces that a cache uploads at once.
pub const CACHE_UPLOADS_MAX: usize = 64;

/// The minimum time between two announcements of a target's pieces to one neighbor.
pub const ANNOUNCE_EVERY_MS: u64 = 20;

/// How long a request waits for a free upload slot before it is answered as busy.
pub const UPLOAD_WAIT_MS: u64 = 1000;

/// The maximum number of open requests to neighbors, not counting overdue ones. Each neighbor gets
/// at most one request.
const NEIGHBOR_REQUESTS_MAX: usize = 12;

/// The maximum number of open requests to the cache or the servers.
const UPSTREAM_REQUESTS_MAX: usize = 2;

/// A request is overdue when it has taken this many times as long as is typical.
const OVERDUE_FACTOR: u64 = 2;

/// The assumed typical time to fetch a piece, until the first piece has arrived.
const FIRST_TYPICAL_MS: u64 = 1000;

/// How long a seed waits for its neighbors to announce their pieces, before it treats any piece as
/// missing from the zone.
const FIRST_ANNOUNCEMENTS_MS: u64 = 100;

/// The minimum time without a piece after which a target stops relying on its neighbors. The
/// timeout for its caches is twice as long.
const STALL_MS: u64 = 5000;

/// Each received piece postpones the timeouts for neighbors and caches by at most this much, so
/// that a source cannot keep a target waiting with a trickle.
const CREDIT_MS: u64 = 2000;

/// The minimum time for which a target keeps retrying its caches after they have failed.
const CACHE_RETRY_MS: u64 = 1000;

/// The first backoff after a source has failed. `BUSY_PAUSE_MS` is the first backoff after a source
/// was busy. The backoff doubles while upstream delivers nothing.
const FAILED_PAUSE_MS: u64 = 200;
const BUSY_PAUSE_MS: u64 = 1000;

/// The maximum backoff while a wave waits for the artifact.
const PAUSE_MAX_MS: u64 = 8000;

/// The maximum backoff of an early fetch.
const EARLY_PAUSE_MAX_MS: u64 = 60_000;

/// A source from which a piece can be requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// A cache of the region, or else the servers. It has every piece.
    Upstream,
    /// The neighbor with this target number.
    Neighbor(u32),
}

/// A request for one piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Request {
    pub piece: u32,
    pub source: Source,
}

/// The result of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The piece arrived, matched its hash and is stored.
    Received,
    /// The source is already serving as many requests as it can.
    Busy,
    Failed,
}

#[derive(Debug, Clone, Default)]
struct SourceFailures {
    failures: u32,
    until: u64,
}

#[derive(Debug, Clone)]
struct Neighbor {
    target: u32,
    has: PieceSet,
    is_asked: bool,
    backoff: SourceFailures,
}

/// Chooses the requests with which one target fetches one artifact.
#[derive(Debug, Clone)]
pub struct Selector {
    has: PieceSet,
    neighbors: Vec<Neighbor>,
    /// For each piece, the number of neighbors that have it.
    copies: Vec<u8>,
    /// Open requests, with the times at which they were made.
    open: Vec<(Request, u64)>,
    upstream: SourceFailures,
    typical_ms: u64,
    is_early: bool,
    /// This target's random offset within the period over which the zone's targets stagger their
    /// timeouts.
    stagger_ms: u64,
    /// From this time on, the target asks upstream regardless of its role.
    stalls_at: u64,
    /// From this time on, the target asks the servers before its caches.
    leaves_caches_at: u64,
    random: u64,
}

impl Selector {
    /// Starts at time 0 with the pieces that the target already `has`. `is_early` means that no
    /// wave waits for the artifact yet. `stall_spread_ms` comes from [`Swarm`](super::Swarm), and
    /// `seed` should differ between targets.
    pub fn new(has: PieceSet, is_early: bool, stall_spread_ms: u64, seed: u64) -> Self {
        let stagger_ms = scramble(!seed) % (stall_spread_ms + 1);
        Self {
            copies: vec![0; has.total() as usize],
            has,
            neighbors: Vec::new(),
            open: Vec::new(),
            upstream: SourceFailures::default(),
            typical_ms: FIRST_TYPICAL_MS,
            is_early,
            stagger_ms,
            stalls_at: STALL_MS + stagger_ms,
            // An early fetch has no timeout for caches, because a cache delays early fetches on
            // purpose.
            leaves_caches_at: if is_early { u64::MAX } else { 2 * STALL_MS + stagger_ms },
            random: scramble(seed),
        }
    }

    /// Whether upstream requests go to the servers although the region has a cache. That happens
    /// when the caches have failed or were too slow for a waiting wave, and no neighbor has made up
    /// for them. The targets of a zone switch one after the other.
    pub fn has_left_caches(&self, now: u64) -> bool {
        now >= self.leaves_caches_at
    }

    /// The pieces that have arrived.
    pub fn pieces(&self) -> &PieceSet {
        &self.has
    }

    /// Records which pieces a neighbor has now. For a neighbor that is gone, pass the empty set.
    pub fn announced(&mut self, target: u32, has: &PieceSet) {
        let place =
            self.neighbors.iter().position(|neighbor| neighbor.target == target).unwrap_or_else(
                || {
                    let has = PieceSet::empty(self.has.total());
                    self.neighbors.push(Neighbor {
                        target,
                        has,
                        is_asked: false,
                        backoff: SourceFailures::default(),
                    });
                    self.neighbors.len() - 1
                },
            );

        let known = &mut self.neighbors[place].has;
        let copies = &mut self.copies;
        for piece in has.without(known) {
            copies[piece as usize] = copies[piece as usize].wrapping_add(1);
        }
        for piece in known.without(has) {
            copies[piece as usize] = copies[piece as usize].wrapping_sub(1);
        }
        known.clone_from(has);
    }

    /// Returns the next request to make, and records it as open. After every event, and about ten
    /// times a second, call this function until it returns `None`.
    pub fn next(&mut self, role: FetchRole, now: u64) -> Option<Request> {
        self.random = scramble(self.random);
        let request = match if now >= self.stalls_at { FetchRole::Direct } else { role } {
            FetchRole::Direct => self
                .ask_upstream(true, now)
                .or_else(|| self.ask_neighbor(NEIGHBOR_REQUESTS_MAX, now)),
            FetchRole::Seed if now >= FIRST_ANNOUNCEMENTS_MS => {
                self.ask_upstream(false, now).or_else(|| {
                    // The whole zone waits for the pieces that the seed fetches from upstream, so
                    // those requests get most of the seed's bandwidth.
                    let is_importing =
                        self.open.iter().any(|(request, _)| request.source == Source::Upstream);
                    self.ask_neighbor(if is_importing { 1 } else { NEIGHBOR_REQUESTS_MAX }, now)
                })
            }
            FetchRole::Seed | FetchRole::Member => self.ask_neighbor(NEIGHBOR_REQUESTS_MAX, now),
        }?;

        self.set_asked(request.source, true);
        self.open.push((request, now));
        Some(request)
    }

    /// Records the end of a request. Returns the other requests for the same piece that are now
    /// useless; the caller cancels them.
    pub fn ended(&mut self, request: Request, outcome: Outcome, now: u64) -> Vec<Request> {
        let Some(place) = self.open.iter().position(|(open, _)| *open == request) else {
            return Vec::new();
        };
        let (_, since) = self.open.swap_remove(place);
        self.set_asked(request.source, false);
        self.pause(request.source, outcome, now);
        if outcome == Outcome::Failed && request.source == Source::Upstream {
            self.leaves_caches_at =
                self.leaves_caches_at.min(now + CACHE_RETRY_MS + self.stagger_ms);
        }
        if outcome != Outcome::Received {
            return Vec::new();
        }

        self.has.insert(request.piece);
        let put_off = |at: u64, most: u64| {
            at.max((at.max(now).saturating_add(CREDIT_MS)).min(now + most + self.stagger_ms))
        };
        if request.source != Source::Upstream {
            self.stalls_at = put_off(self.stalls_at, STALL_MS);
        }
        if !self.has_left_caches(now) {
            self.leaves_caches_at =
                if self.is_early { u64::MAX } else { put_off(self.leaves_caches_at, 2 * STALL_MS) };
        }

        self.typical_ms = (3 * self.typical_ms + (now - since).max(1)).div_ceil(4);
        let useless = self.open.extract_if(.., |(other, _)| other.piece == request.piece);
        let useless: Vec<Request> = useless.map(|(other, _)| other).collect();
        for other in useless.iter() {
            self.set_asked(other.source, false);
        }
        useless
    }

    fn pause(&mut self, source: Source, outcome: Outcome, now: u64) {
        let jitter = scramble(self.random ^ now) % 1024;
        let longest = if self.is_early { EARLY_PAUSE_MAX_MS } else { PAUSE_MAX_MS };
        let Some(backoff) = self.backoff(source) else { return };
        // The backoff for a busy neighbor does not double, because a neighbor is busy only briefly.
        let (first, doubles) = match outcome {
            Outcome::Received => (0, false),
            Outcome::Busy => (BUSY_PAUSE_MS, source == Source::Upstream),
            Outcome::Failed => (FAILED_PAUSE_MS, true),
        };
        let pause = (first << backoff.failures.min(16)).min(longest);
        *backoff = SourceFailures {
            failures: if doubles { backoff.failures + 1 } else { 0 },
            until: now + pause / 2 + pause * jitter / 1024,
        };
    }

    fn ask_neighbor(&self, open_max: usize, now: u64) -> Option<Request> {
        let timely = self.open.iter().filter(|(request, since)| {
            request.source != Source::Upstream && !self.is_overdue(*since, now)
        });
        if timely.count() >= open_max {
            return None;
        }

        let idle = || {
            self.neighbors
                .iter()
                .filter(|neighbor| !neighbor.is_asked && neighbor.backoff.until <= now)
        };
        let mut offered = PieceSet::empty(self.has.total());
        for neighbor in idle() {
            offered.extend(&neighbor.has);
        }

        let fresh = self.rarest(offered.without(&self.stored_or_asked(|_, _| true)));
        let piece = fresh.or_else(|| {
            self.rarest(
                offered.without(&self.stored_or_asked(|_, since| !self.is_overdue(since, now))),
            )
        })?;
        let holders = idle().filter(|neighbor| neighbor.has.contains(piece));
        let neighbor =
            holders.min_by_key(|neighbor| scramble(self.random ^ u64::from(neighbor.target)))?;
        Some(Request { piece, source: Source::Neighbor(neighbor.target) })
    }

    /// Chooses a piece to request from upstream. With `is_direct`, any piece may be chosen.
    /// Otherwise the piece must be one that no neighbor has, or one that a neighbor is slow to
    /// send.
    fn ask_upstream(&self, is_direct: bool, now: u64) -> Option<Request> {
        let open =
            self.open.iter().filter(|(request, _)| request.source == Source::Upstream).count();
        let open_max = if self.upstream.failures == 0 { UPSTREAM_REQUESTS_MAX } else { 1 };
        if open >= open_max || now < self.upstream.until {
            return None;
        }

        let asked = self.stored_or_asked(|_, _| true);
        let fresh = (0..self.has.total()).filter(|piece| {
            !asked.contains(*piece) && (is_direct || self.copies[*piece as usize] == 0)
        });
        let piece = self.rarest(fresh).or_else(|| {
            let awaited = |source, since| {
                source == Source::Upstream || !is_direct && !self.is_overdue(since, now)
            };
            self.rarest(asked.without(&self.stored_or_asked(awaited)))
        })?;
        Some(Request { piece, source: Source::Upstream })
    }

    /// The pieces that have arrived, plus the pieces of those open requests that `counts` accepts,
    /// given their source and start time.
    fn stored_or_asked(&self, counts: impl Fn(Source, u64) -> bool) -> PieceSet {
        let mut pieces = self.has.clone();
        let open = self.open.iter().filter(|(request, since)| counts(request.source, *since));
        for (request, _) in open {
            pieces.insert(request.piece);
        }
        pieces
    }

    fn rarest(&self, pieces: impl Iterator<Item = u32>) -> Option<u32> {
        pieces.min_by_key(|piece| {
            (self.copies[*piece as usize], scramble(self.random ^ u64::from(*piece)))
        })
    }

    fn is_overdue(&self, since: u64, now: u64) -> bool {
        now - since > OVERDUE_FACTOR * self.typical_ms
    }

    fn neighbor(&mut self, source: Source) -> Option<&mut Neighbor> {
        self.neighbors.iter_mut().find(|neighbor| Source::Neighbor(neighbor.target) == source)
    }

    fn set_asked(&mut self, source: Source, is_asked: bool) {
        if let Some(neighbor) = self.neighbor(source) {
            neighbor.is_asked = is_asked;
        }
    }

    fn backoff(&mut self, source: Source) -> Option<&mut SourceFailures> {
        match source {
            Source::Upstream => Some(&mut self.upstream),
            Source::Neighbor(_) => self.neighbor(source).map(|neighbor| &mut neighbor.backoff),
        }
    }
}

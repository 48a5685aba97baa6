//! What a release usually serves, how fast, and to whom. It is learned only from successes, all the
//! time, so that a rollout knows the routes from its first request.

use std::collections::{BTreeMap, VecDeque};

use siphasher::sip::SipHasher13;

use crate::{
    ending::{Class, Ending},
    histogram::{Histogram, bucket_of},
    main_clients::MainClients,
    observation::{Familiarity, Observation},
    route::Route,
    source::{Crowd, Source, Sources},
};

/// No request counts as hung before it has waited this long.
pub const HANG_US_MIN: u64 = 5_000_000;

/// A request hangs once it has waited this many times its route's 99th percentile.
const HANG_FACTOR: u64 = 4;

/// Nothing hangs on a route until it has been watched this long, and has this many latencies.
const LEARNING_SECONDS: u64 = 15;
const LATENCIES_MIN: u32 = 5;

/// A rise of a route's usual time takes effect after one or two of these periods. Otherwise the
/// limit would run ahead of a growing queue, and nothing in it would ever hang.
const LAG_SECONDS: u64 = 60;

/// After each this many latencies of a route, the earlier ones lose half of their weight.
const HALF_LIFE: u32 = 1000;

/// The most routes that a gateway follows for one release. It reports only some of them.
pub(crate) const KNOWN_MAX: usize = 256;

/// Successes after which a path is a route. A link with a token is rarely opened that often.
const SUCCESSES_MIN: u64 = 3;

/// A path with about this many different words below it is a collection, and the words are ids.
const CHILDREN_MAX: u32 = 16;
const COLLECTIONS_MAX: usize = 64;

const CANDIDATES: usize = 2048;

/// The usual traffic of one release at one gateway. Its size is bounded.
#[derive(Debug, Clone, Default)]
pub struct Profile {
    crowd: Crowd,
    main_clients: MainClients,
    routes: BTreeMap<Route, Usual>,
    /// The paths whose next segment is an id, oldest first.
    collections: VecDeque<Route>,
    candidates: Candidates,
    /// The second in which a route last gave way to another.
    replaced_at: u64,
}

/// The latencies of a route, with the Unix seconds of the first and the last.
#[derive(Debug, Clone, Default)]
struct Usual {
    latencies: Histogram,
    count: u32,
    first: u64,
    last: u64,
    last_witness: Option<Source>,
    /// The 99th percentile at the start of the previous period, and of the current one.
    earlier_us: [Option<u64>; 2],
    period_began: Option<u64>,
}

impl Usual {
    /// Of several quick requests in a row from one `witness`, records only the first. A flood of
    /// them would make the long polls of all other users look like hangs.
    fn learn(&mut self, latency_us: u64, witness: Option<Source>, second: u64) {
        let is_repeated = witness.is_some() && self.last_witness == witness;
        self.last_witness = witness;
        if !is_repeated || latency_us >= HANG_US_MIN / HANG_FACTOR {
            self.record(latency_us, second);
        }
    }

    fn record(&mut self, latency_us: u64, second: u64) {
        self.last = second;
        self.count = self.count.wrapping_add(1);
        if self.count.is_multiple_of(HALF_LIFE) {
            self.latencies.halve();
        }
        self.latencies.record(bucket_of(latency_us), 1);

        let is_due = self.period_began.is_none_or(|began| second.abs_diff(began) >= LAG_SECONDS);
        if is_due && !self.is_learning(second) {
            self.period_began = Some(second);
            self.earlier_us = [self.earlier_us[1], Some(self.p99_us())];
        }
    }

    fn p99_us(&self) -> u64 {
        self.latencies.quantile(0.99).unwrap_or_default() as u64
    }

    fn is_learning(&self, second: u64) -> bool {
        self.count < LATENCIES_MIN || second.abs_diff(self.first) < LEARNING_SECONDS
    }

    fn is_exceeded_by(&self, waited_us: u64) -> bool {
        let usual_us = self.earlier_us.into_iter().flatten().fold(self.p99_us(), u64::min);
        waited_us >= (usual_us * HANG_FACTOR).max(HANG_US_MIN)
    }
}

impl Profile {
    /// Learns from an exchange of this release that ended in the Unix `second`.
    pub fn learn(&mut self, seen: &Observation<'_>, second: u64) -> Familiarity {
        self.main_clients.note(seen.source, seen.ending, second);
        let is_success = seen.ending.is_success();
        if is_success {
            self.crowd.note(seen.source, seen.is_identified, second);
        } else if seen.ending != Ending::Abandoned {
            return self.familiarity(seen);
        }

        let witness = self.has_many_sources().then_some(seen.source);
        let route = self.generalize(&seen.shape);
        if let Some(usual) = self.routes.get_mut(&route) {
            usual.learn(seen.latency_us.unwrap_or_default(), witness, second);
            return self.familiarity_on(Some(route), seen);
        }
        if is_success {
            self.discover(&route, witness, second);
        }
        self.familiarity(seen)
    }

    /// How an exchange of any release relates to the traffic of this one.
    pub fn familiarity(&self, seen: &Observation<'_>) -> Familiarity {
        let route = self.generalize(&seen.shape);
        self.familiarity_on(self.routes.contains_key(&route).then_some(route), seen)
    }

    /// See [`Familiarity::has_many_sources`].
    pub fn has_many_sources(&self) -> bool {
        self.crowd.has_many_sources()
    }

    /// See [`Familiarity::is_main_client`].
    pub fn main_clients(&self) -> Sources {
        self.main_clients.sources
    }

    /// Whether `source` stands for many of the users, as a main client or the only address does.
    pub fn stands_for_users(&self, source: Source) -> bool {
        self.main_clients.sources.contains(source) || self.crowd.is_only_source(source)
    }

    /// Notes that this release has kept a request waiting. A route on which that happens from the
    /// start has long polls, even if only its quick requests have ended so far.
    pub fn note_wait(&mut self, shape: &Route, waited_us: u64, second: u64) {
        let route = self.generalize(shape);
        if let Some(usual) = self.routes.get_mut(&route)
            && usual.is_learning(second)
        {
            usual.record(waited_us.saturating_mul(HANG_FACTOR), second);
        }
    }

    /// Whether a request has waited far longer than its route usually takes. Nothing hangs on an
    /// unknown route, which may be a long poll.
    pub fn is_hung(&self, shape: &Route, waited_us: u64, second: u64) -> bool {
        let usual = self.routes.get(&self.generalize(shape));
        usual.is_some_and(|usual| !usual.is_learning(second) && usual.is_exceeded_by(waited_us))
    }

    fn familiarity_on(&self, route: Option<Route>, seen: &Observation<'_>) -> Familiarity {
        let is_stray = route.is_none()
            && !seen.is_identified
            && seen.ending.class() != Class::Served
            && self.crowd.is_often_identified();
        Familiarity {
            route,
            has_many_sources: self.has_many_sources(),
            is_stray,
            is_main_client: self.main_clients.sources.contains(seen.source),
        }
    }

    /// Folds the members of collections.
    fn generalize(&self, shape: &Route) -> Route {
        if self.collections.is_empty() {
            return *shape;
        }
        shape.fold_where(|parent, _| self.collections.contains(parent))
    }

    /// Counts a success that belongs to no known route.
    fn discover(&mut self, shape: &Route, witness: Option<Source>, second: u64) {
        let route = shape.fold_where(|parent, word| self.note_child(parent, word, witness));

        let Some(successes) = self.candidates.entry(hash(route.as_bytes()), witness) else {
            return;
        };
        *successes += 1;
        if *successes >= SUCCESSES_MIN && self.make_room(second) {
            let usual = Usual { first: second, last: second, ..Usual::default() };
            self.routes.entry(route).or_insert(usual);
        }
    }

    /// Notes a word below `parent`, and returns whether `parent` has turned out to be a collection.
    fn note_child(&mut self, parent: &Route, word: &[u8], witness: Option<Source>) -> bool {
        if parent.is_namespace() {
            return false;
        }
        // The key is inverted, because the same path may also be a candidate for a route.
        let Some(children) = self.candidates.entry(!hash(parent.as_bytes()), witness) else {
            return false;
        };
        *children |= 1 << (hash(word) % 64);
        if children.count_ones() <= CHILDREN_MAX {
            return false;
        }

        if self.collections.len() == COLLECTIONS_MAX {
            self.collections.pop_front();
        }
        self.collections.push_back(*parent);
        self.routes.retain(|route, _| route.fold_where(|before, _| before == parent) == *route);
        true
    }

    /// If the table is full, forgets the stalest of the routes that have the most siblings. A rare
    /// route thus keeps its place among any number of pages. This happens at most once a second.
    fn make_room(&mut self, second: u64) -> bool {
        if self.routes.len() < KNOWN_MAX {
            return true;
        }
        if std::mem::replace(&mut self.replaced_at, second) == second {
            return false;
        }

        let mut siblings = BTreeMap::<&str, usize>::new();
        for route in self.routes.keys() {
            *siblings.entry(route.parent()).or_default() += 1;
        }
        let most_dispensable = self.routes.iter().max_by_key(|(route, usual)| {
            (siblings.get(route.parent()).copied(), second.saturating_sub(usual.last))
        });
        let Some((&route, _)) = most_dispensable else { return false };
        self.routes.remove(&route);
        true
    }
}

/// A cache of what is known about paths that are not routes yet. It holds hashes, not paths.
#[derive(Debug, Clone, Default)]
struct Candidates(BTreeMap<u16, Candidate>);

#[derive(Debug, Clone, Copy, Default)]
struct Candidate {
    key: u64,
    value: u64,
    last_witness: Option<Source>,
}

impl Candidates {
    /// The value for `key`, unless `witness` was also the last to change it. Among many addresses,
    /// one alone therefore teaches nothing.
    fn entry(&mut self, key: u64, witness: Option<Source>) -> Option<&mut u64> {
        let candidate = self.0.entry((key % CANDIDATES as u64) as u16).or_default();
        if candidate.key != key {
            *candidate = Candidate { key, ..Candidate::default() };
        } else if witness.is_some() && candidate.last_witness == witness {
            return None;
        }
        candidate.last_witness = witness;
        Some(&mut candidate.value)
    }
}

fn hash(bytes: &[u8]) -> u64 {
    SipHasher13::new().hash(bytes)
}

#[cfg(test)]
mod tests;

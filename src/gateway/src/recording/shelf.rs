//! The recorded requests of one deployment, and which of them a new one replaces. It must not know
//! about other deployments, or read a clock.

use std::{
    borrow::Borrow,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;
use swell_analysis::Source;
use swell_values::ids::ServiceName;
use swell_wire::{
    clone::{REQUESTS_MAX, RecordedRequest},
    routing::recording::{PER_ROUTE_MAX, choose, is_for_files},
};

pub(super) const KEPT_MS_MAX: u64 = 24 * 3600 * 1000;

/// A request stays this long before a newer one may take its place.
pub(super) const KEPT_MS_MIN: u64 = 60_000;

/// Half of a route's places are for requests with a cookie or a token.
const PER_KIND_MAX: usize = PER_ROUTE_MAX / 2;

/// The requests of one kind that get a closer look in each second. The first few of a new route are
/// in vain, because the judge does not know the route yet.
const TRIES: u64 = 8;
const COUNTERS: usize = 128;

/// Minimum interval between two choices among all requests of a full shelf.
const CHOOSE_EVERY_MS: u64 = 1000;

/// What decides whether a request is kept. It has no `Debug`, because of the target.
pub struct Sighting<'a> {
    pub service: &'a ServiceName,
    pub route: &'a str,
    pub target: &'a str,
    pub is_identified: bool,
    pub source: Source,
    /// See [`RecordedRequest::bytes`].
    pub bytes: usize,
}

#[derive(Debug)]
pub struct Shelf {
    /// Each is `TRIES` times the second of its last use, plus the tries taken in that second.
    tries: [AtomicU64; COUNTERS],
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    entries: Vec<Entry>,
    bytes_max: usize,
    next_choice_ms: u64,
}

#[derive(Debug)]
struct Entry {
    request: RecordedRequest,
    is_identified: bool,
    source: Source,
    bytes: usize,
    at_ms: u64,
}

impl Borrow<RecordedRequest> for Entry {
    fn borrow(&self) -> &RecordedRequest {
        &self.request
    }
}

/// Where a new request goes.
enum Place {
    Free,
    InsteadOf(usize),
    /// The shelf is full, and a fair choice decides what goes.
    Contested,
}

impl Default for Shelf {
    fn default() -> Self {
        Self { tries: [const { AtomicU64::new(0) }; COUNTERS], kept: Mutex::default() }
    }
}

impl Shelf {
    /// Takes one of the tries that requests with the hash `kind` have in `second`. Once they are
    /// used up, this only reads.
    pub(super) fn take_try(&self, kind: u64, second: u64) -> bool {
        let counter = &self.tries[kind as usize % COUNTERS];
        let first = second * TRIES;
        let used = counter.load(Relaxed);
        used < first + TRIES
            && counter.compare_exchange(used, used.max(first) + 1, Relaxed, Relaxed).is_ok()
    }

    /// Keeps the request that `copy` makes, if there is a place for it. Never waits for a lock.
    pub fn offer(&self, seen: &Sighting<'_>, now_ms: u64, copy: impl FnOnce() -> RecordedRequest) {
        let Some(mut kept) = self.kept.try_lock() else { return };
        let Some(place) = kept.place_for(seen, now_ms) else { return };
        let Sighting { is_identified, source, bytes, .. } = *seen;
        let entry = Entry { request: copy(), is_identified, source, bytes, at_ms: now_ms };
        match place {
            Place::Free => kept.entries.push(entry),
            Place::InsteadOf(index) => kept.entries[index] = entry,
            Place::Contested => {
                kept.entries.push(entry);
                kept.next_choice_ms = now_ms + CHOOSE_EVERY_MS;
                kept.cut();
            }
        }
    }

    pub(super) fn resize(&self, bytes_max: usize) {
        let mut kept = self.kept.lock();
        kept.bytes_max = bytes_max;
        if kept.bytes() > bytes_max {
            kept.cut();
        }
    }

    pub(super) fn read(&self) -> Vec<RecordedRequest> {
        self.kept.lock().entries.iter().map(|entry| entry.request.clone()).collect()
    }

    /// Drops the requests that are too old at `at_ms`.
    pub(super) fn expire(&self, at_ms: u64) {
        self.kept.lock().entries.retain(|entry| at_ms < entry.at_ms + KEPT_MS_MAX);
    }
}

impl Kept {
    fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.bytes).sum()
    }

    fn cut(&mut self) {
        self.entries = choose(std::mem::take(&mut self.entries), self.bytes_max);
        self.entries.shrink_to_fit();
    }

    fn place_for(&self, seen: &Sighting<'_>, now_ms: u64) -> Option<Place> {
        let bytes_free = self.bytes_max.saturating_sub(self.bytes());
        let has_room = self.entries.len() < REQUESTS_MAX && seen.bytes <= bytes_free;
        if let Some((index, old)) = self.to_replace(seen, has_room) {
            let is_due = now_ms >= old.at_ms + KEPT_MS_MIN;
            let fits = seen.bytes <= bytes_free + old.bytes;
            return (is_due && fits).then_some(Place::InsteadOf(index));
        }
        if has_room {
            return Some(Place::Free);
        }
        (now_ms >= self.next_choice_ms && !is_for_files(seen.route)).then_some(Place::Contested)
    }

    /// The request of the same kind that `seen` repeats, or whose place it needs. An address
    /// replaces its own request first, so that one visitor cannot take all places of a route.
    fn to_replace(&self, seen: &Sighting<'_>, has_room: bool) -> Option<(usize, &Entry)> {
        let alike = self.entries.iter().enumerate().filter(|(_, entry)| {
            entry.is_identified == seen.is_identified
                && entry.request.route == seen.route
                && entry.request.service == *seen.service
        });
        if has_room && alike.clone().count() < PER_KIND_MAX {
            let mut own = alike.filter(|(_, entry)| entry.source == seen.source);
            return own.find(|(_, entry)| entry.request.target == seen.target);
        }
        alike.min_by_key(|(_, entry)| (entry.source != seen.source, entry.at_ms))
    }
}

//! Notices that one address makes most of a release's load. The bound on an address's weight does
//! not help then, because it is the requests of all other users that become slow or fail.

use crate::source::{SOURCES, Source};

/// The load is compared within windows of this length, so that a long bake cannot hide a burst.
const WINDOW_MS: u64 = 10_000;

/// A flood has at least this many requests in a window, and they wait this long in total. A scanner
/// whose requests are answered at once is no load.
const REQUESTS_MIN: u64 = 30;
const WAITED_MS_MIN: u64 = 5000;

/// This many requests are a flood even if none waits, because an overloaded instance may refuse.
const QUICK_REQUESTS_MIN: u64 = 500;

/// One request adds at most this much, so that a long poll or a single hang is no flood.
const WAITED_MS_MAX: u64 = 1000;

/// How long an instance may still be working off a flood that has ended.
const AFTERMATH_MS: u64 = 30_000;

/// The load that each source puts on one release at one gateway. Times are monotonic.
#[derive(Debug, Clone, Default)]
pub struct Floods {
    window: u64,
    /// By source. Empty until the first request.
    loads: Vec<Load>,
    total: Load,
    latest_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Load {
    requests: u64,
    waited_ms: u64,
}

impl Load {
    fn add(&mut self, waited_ms: u64) {
        self.requests += 1;
        self.waited_ms += waited_ms.min(WAITED_MS_MAX);
    }

    fn dominates(self, total: Self) -> bool {
        let is_heavy = self.requests >= QUICK_REQUESTS_MIN
            || self.requests >= REQUESTS_MIN && self.waited_ms >= WAITED_MS_MIN;
        is_heavy && (2 * self.requests > total.requests || 2 * self.waited_ms > total.waited_ms)
    }
}

impl Floods {
    /// Counts a request that has waited, at an instance or for its turn in the gateway. `is_usual`
    /// says whether it is normal for `source` to make most of the load, and is rarely asked.
    pub fn note(
        &mut self,
        source: Source,
        waited_ms: u64,
        now_ms: u64,
        is_usual: impl FnOnce() -> bool,
    ) {
        if self.loads.is_empty() || now_ms / WINDOW_MS > self.window {
            self.window = now_ms / WINDOW_MS;
            self.loads = vec![Load::default(); SOURCES];
            self.total = Load::default();
        }

        let load = &mut self.loads[usize::from(source.0)];
        load.add(waited_ms);
        self.total.add(waited_ms);
        if load.dominates(self.total) && !is_usual() {
            self.latest_ms = Some(now_ms);
        }
    }

    /// Whether a flood may have affected requests at `since_ms` or later.
    pub fn has_effect_since(&self, since_ms: u64) -> bool {
        self.latest_ms.is_some_and(|latest_ms| latest_ms + AFTERMATH_MS > since_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 100_000;

    /// The state after 100 users waited 200 ms each, and one source sent `requests`.
    fn after(requests: u64, waited_ms: u64, is_usual: bool) -> Floods {
        let mut floods = Floods::default();
        (1..=100).for_each(|user| floods.note(Source(user), 200, NOW_MS, || false));
        (0..requests).for_each(|_| floods.note(Source(0), waited_ms, NOW_MS, || is_usual));
        floods
    }

    #[test]
    fn most_of_the_requests_or_of_the_waiting_is_a_flood() {
        assert!(after(200, 50, false).has_effect_since(NOW_MS));
        assert!(after(500, 0, false).has_effect_since(NOW_MS));
        assert!(after(30, 900, false).has_effect_since(NOW_MS));
        assert!(!after(90, 200, false).has_effect_since(NOW_MS));
    }

    #[test]
    fn scanner_long_polls_and_usual_client_are_no_flood() {
        assert!(!after(400, 2, false).has_effect_since(NOW_MS));
        assert!(!after(10, 30_000, false).has_effect_since(NOW_MS));
        assert!(!after(500, 400, true).has_effect_since(NOW_MS));
    }

    #[test]
    fn flood_has_no_effect_after_its_aftermath() {
        let floods = after(500, 400, false);
        assert!(floods.has_effect_since(NOW_MS + AFTERMATH_MS - 1));
        assert!(!floods.has_effect_since(NOW_MS + AFTERMATH_MS));
    }
}

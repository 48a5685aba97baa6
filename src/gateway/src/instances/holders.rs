//! Limits the responses that keep an instance waiting for their clients, because no buffer has room
//! for them. Each may hold a worker. The gateway does not know how many workers there are, so there
//! is no limit until the instance runs out.

use parking_lot::Mutex;

/// How long a limit lasts.
const LIMIT_LASTS_MS: u64 = 120_000;

/// Minimum time between the starts of two probes.
const PROBE_EVERY_MS: u64 = 3000;

/// The responses that hold one instance. Requests that are answered promptly never touch this.
#[derive(Debug, Default)]
pub struct Holders(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    count: usize,
    limit: usize,
    limited_until_ms: u64,
    /// Whether a request has waited long for its response since the last probe.
    has_waiter: bool,
    next_probe_ms: u64,
}

impl Holders {
    /// Counts a response that keeps the instance waiting.
    pub fn join(&self) {
        self.0.lock().count += 1;
    }

    /// Stops counting a response.
    pub fn leave(&self) {
        self.0.lock().count -= 1;
    }

    /// Stops counting a response if there are too many. The caller must then cut it off.
    pub fn leave_if_over_limit(&self, now_ms: u64) -> bool {
        let mut state = self.0.lock();
        let is_over = now_ms < state.limited_until_ms && state.count > state.limit;
        state.count -= usize::from(is_over);
        is_over
    }

    /// Notes that a request has waited long for the instance.
    pub fn note_waiter(&self) {
        self.0.lock().has_waiter = true;
    }

    /// Whether the caller should find out now if the instance has a free worker.
    pub fn claim_probe(&self, now_ms: u64) -> bool {
        let mut state = self.0.lock();
        let is_due = state.has_waiter && now_ms >= state.next_probe_ms;
        if is_due {
            state.has_waiter = false;
            state.next_probe_ms = now_ms + PROBE_EVERY_MS;
        }
        is_due
    }

    /// Allows only half of the current holders, because the instance has no free worker.
    pub fn halve(&self, now_ms: u64) {
        let mut state = self.0.lock();
        state.limit = state.count / 2;
        state.limited_until_ms = now_ms + LIMIT_LASTS_MS;
    }
}

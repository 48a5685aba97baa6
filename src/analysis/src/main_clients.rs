//! Finds the few addresses that carry much of a service's traffic, such as a big customer.
//!
//! The bound on each address would hide a fault that hits only them. A patient stranger can become
//! one of them, so their requests may call a person, but never roll a release back.

use crate::{
    ending::{Class, Ending},
    source::{SOURCES, Source, Sources},
};

/// Requests are counted in windows of at least this size.
const WINDOW_REQUESTS_MIN: u64 = 100;
const WINDOW_SECONDS_MIN: u64 = 5;

/// A source is busy in a window if it sends this percentage of the requests.
const BUSY_PERCENT_MIN: u64 = 10;

/// A scanner is busy too, but it is not served this well.
const SUCCESS_PERCENT_MIN: u64 = 75;
const FAILED_PERCENT_MAX: u64 = 3;

/// A source becomes a main client once it was busy and well served for this long. Other windows
/// count against it, and no single window is enough.
const GOOD_SECONDS: u64 = 60;

/// It remains one until it has not been busy for this long.
const KEPT_SECONDS: u64 = 3600;

/// The main clients of one release at one gateway.
#[derive(Debug, Clone, Default)]
pub(crate) struct MainClients {
    pub(crate) sources: Sources,
    /// By source. Empty until the first request.
    clients: Vec<Client>,
    window_requests: u64,
    window_began: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Client {
    window: Window,
    good_seconds: u64,
    busy_at: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Window {
    requests: u64,
    successes: u64,
    failures: u64,
}

impl Window {
    fn is_well_served(self) -> bool {
        self.successes * 100 >= self.requests * SUCCESS_PERCENT_MIN
            && self.failures * 100 <= self.requests * FAILED_PERCENT_MAX
    }
}

impl MainClients {
    /// Counts an exchange that ended in the Unix `second`.
    pub(crate) fn note(&mut self, source: Source, ending: Ending, second: u64) {
        if self.window_requests == 0 {
            self.clients.resize(SOURCES, Client::default());
            self.window_began = second;
        }
        self.window_requests += 1;

        let window = &mut self.clients[usize::from(source.0)].window;
        window.requests += 1;
        window.successes += u64::from(ending.is_success());
        window.failures += u64::from(ending.class() == Class::Failed);

        if self.window_requests >= WINDOW_REQUESTS_MIN
            && second.abs_diff(self.window_began) >= WINDOW_SECONDS_MIN
        {
            self.end_window(second);
        }
    }

    fn end_window(&mut self, second: u64) {
        let requests = std::mem::take(&mut self.window_requests);
        let seconds = second.abs_diff(self.window_began).min(GOOD_SECONDS / 2);
        let before = std::mem::take(&mut self.sources);

        for (source, client) in (0..=u8::MAX).map(Source).zip(&mut self.clients) {
            let window = std::mem::take(&mut client.window);
            let is_busy = window.requests * 100 >= requests * BUSY_PERCENT_MIN;
            if is_busy {
                client.busy_at = second;
            }
            client.good_seconds = if is_busy && window.is_well_served() {
                (client.good_seconds + seconds).min(GOOD_SECONDS)
            } else {
                client.good_seconds.saturating_sub(seconds)
            };

            let is_kept = before.contains(source) && second.abs_diff(client.busy_at) < KEPT_SECONDS;
            if is_kept || client.good_seconds == GOOD_SECONDS {
                self.sources.insert(source);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_must_first_be_served_well_and_is_forgotten_when_it_leaves() {
        let mut main = MainClients::default();
        let mut second = 0;
        let mut is_main_after = |source, statuses: [u16; 2]| {
            for status in statuses.repeat(2000) {
                second += 1;
                main.note(Source(source), Ending::Status(status), second);
            }
            main.sources.contains(Source(1))
        };

        assert!(!is_main_after(1, [200, 500]) && !is_main_after(1, [200, 404]));
        assert!(is_main_after(1, [200, 302]) && is_main_after(1, [500, 500]));
        assert!(!is_main_after(2, [200, 200]));
    }
}

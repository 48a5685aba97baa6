//! Tries several caches or servers in turn, and remembers which of them failed recently.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::{
    error::{FetchError, SourceError},
    remote::{Reader, Remote},
};
use swell_session::Servers;
use swell_system::backoff::Backoff;

/// Initial and maximum time for which a failed source is tried last. The time doubles with each
/// further failure.
const PASSED_OVER_FOR: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

#[derive(Default)]
struct Health {
    failures: u32,
    passed_over_until: Option<Instant>,
}

/// Access to the caches and servers, which can supply every piece.
pub(crate) struct Upstream {
    servers: Servers,
    /// The failure history by source name. Only sources whose last request failed have an entry.
    health: Mutex<BTreeMap<String, Health>>,
}

impl Upstream {
    pub fn new(servers: Servers) -> Self {
        Self { servers, health: Mutex::default() }
    }

    /// The servers, starting with the one that has the agent's session. A cache passes the `reader`
    /// on whose behalf it asks.
    pub fn servers(&self, reader: Option<&Reader>) -> impl Iterator<Item = Remote> {
        self.servers
            .urls()
            .into_iter()
            .map(move |url| Remote::server(self.servers.http(), url, reader.cloned()))
    }

    /// Sends `request` to each of `sources` in turn, until one succeeds or is busy. If all fail,
    /// returns the last error.
    pub async fn ask<T, F: Future<Output = Result<T, FetchError>>>(
        &self,
        mut sources: Vec<Remote>,
        request: impl Fn(Remote) -> F,
    ) -> Result<T, FetchError> {
        let now = Instant::now();
        sources.sort_by_cached_key(|source| {
            self.health.lock().get(&source.name).is_some_and(|of| of.passed_over_until > Some(now))
        });

        let mut last = FetchError::Stopping;
        for source in sources {
            let name = source.name.clone();
            last = match request(source).await {
                Err(error) => error,
                success => {
                    self.health.lock().remove(&name);
                    return success;
                }
            };
            if let None | Some(SourceError::Busy) = last.of_source() {
                break;
            }
            let mut all = self.health.lock();
            let health = all.entry(name).or_default();
            let pause = PASSED_OVER_FOR.delay_after(health.failures);
            *health = Health {
                failures: health.failures + 1,
                passed_over_until: Some(Instant::now() + pause),
            };
        }
        Err(last)
    }
}

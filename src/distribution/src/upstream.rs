//! Tries several caches or servers in turn, and remembers which of them failed lately. Knows
//! nothing of what is asked.

use std::{
    collections::BTreeMap,
    sync::Mutex,
    time::{Duration, Instant},
};

use super::{
    error::{FetchError, SourceError},
    limits::lock,
    remote::{Reader, Remote},
};
use swell_session::Servers;

/// The first and the longest time for which a source that failed is tried last. It doubles with
/// each further failure.
const PASSED_OVER_FOR: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

#[derive(Default)]
struct Health {
    failures: u32,
    passed_over_until: Option<Instant>,
}

/// The way to the machines that have every piece.
pub(crate) struct Upstream {
    servers: Servers,
    /// By the name of the source. Only sources whose last answer was a failure have an entry.
    health: Mutex<BTreeMap<String, Health>>,
}

impl Upstream {
    pub fn new(servers: Servers) -> Self {
        Self { servers, health: Mutex::default() }
    }

    /// The servers, that of the session first. A cache names the `reader` for which it asks.
    pub fn servers(&self, reader: Option<&Reader>) -> impl Iterator<Item = Remote> {
        self.servers
            .urls()
            .into_iter()
            .map(move |url| Remote::server(self.servers.http(), url, reader.cloned()))
    }

    /// Makes `request` of each of `sources` until one succeeds or is busy. Otherwise it returns the
    /// error of the last one.
    pub async fn ask<T, F: Future<Output = Result<T, FetchError>>>(
        &self,
        mut sources: Vec<Remote>,
        request: impl Fn(Remote) -> F,
    ) -> Result<T, FetchError> {
        let now = Instant::now();
        sources.sort_by_cached_key(|source| {
            lock(&self.health).get(&source.name).is_some_and(|of| of.passed_over_until > Some(now))
        });
        let mut last = FetchError::Stopping;
        for source in sources {
            let name = source.name.clone();
            last = match request(source).await {
                Err(error) => error,
                success => {
                    lock(&self.health).remove(&name);
                    return success;
                }
            };
            if let None | Some(SourceError::Busy) = last.of_source() {
                break;
            }
            let mut all = lock(&self.health);
            let health = all.entry(name).or_default();
            let pause = (PASSED_OVER_FOR.0 * (1 << health.failures.min(8))).min(PASSED_OVER_FOR.1);
            *health = Health {
                failures: health.failures + 1,
                passed_over_until: Some(Instant::now() + pause),
            };
        }
        Err(last)
    }
}

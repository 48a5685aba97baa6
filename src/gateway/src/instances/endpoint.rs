//! The state of one address that requests are sent to: its load, and whether it is ejected for
//! failing too often. Endpoints are keyed by address, so they survive updates of the routing table.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{
            AtomicU8, AtomicU32, AtomicU64, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use hyper::{Version, http::uri::Authority};
use swell_system::backoff::Backoff;

use super::{fair_share::FairShares, holders::Holders};

/// Consecutive failures after which an address is ejected. An ejected address gets no requests
/// while other addresses are available.
pub const FAILURES_BEFORE_EJECTION: u32 = 5;
/// Duration of the first ejection. Each further ejection lasts twice as long as the previous one.
pub const EJECTION_BASE: Duration = Duration::from_secs(5);
/// The longest ejection.
pub const EJECTION_MAX: Duration = Duration::from_secs(60);

/// An address, with its requests in flight and its recent failures.
#[derive(Debug)]
pub struct Endpoint {
    pub address: SocketAddr,
    /// The address in the form of a URI authority.
    pub authority: Authority,
    pub holders: Holders,
    pub fair_shares: Arc<FairShares>,
    in_flight: AtomicUsize,
    failures_in_row: AtomicU32,
    ejections: AtomicU32,
    ejected_until_ms: AtomicU64,
    /// The highest major HTTP version in which the endpoint has responded, or 0 before its first
    /// response.
    http_version: AtomicU8,
    /// 0 until the endpoint has answered a gRPC probe. Then 2 if it answered in gRPC, or else 1.
    grpc: AtomicU8,
}

impl Endpoint {
    /// Creates an endpoint with no history. Returns `None` if a URI cannot contain the address, as
    /// with an IPv6 zone index.
    pub fn new(address: SocketAddr) -> Option<Self> {
        let authority = address.to_string().parse().ok()?;
        Some(Self {
            address,
            authority,
            holders: Holders::default(),
            fair_shares: Arc::default(),
            in_flight: AtomicUsize::new(0),
            failures_in_row: AtomicU32::new(0),
            ejections: AtomicU32::new(0),
            ejected_until_ms: AtomicU64::new(0),
            http_version: AtomicU8::new(0),
            grpc: AtomicU8::new(0),
        })
    }

    /// Number of requests and tunnels in flight.
    pub fn in_flight(&self) -> usize {
        self.in_flight.load(SeqCst)
    }

    /// Counts a request until the guard is dropped.
    pub fn begin(self: &Arc<Self>) -> InFlight {
        self.in_flight.fetch_add(1, SeqCst);
        InFlight(Arc::clone(self))
    }

    /// Whether the address is ejected at `now_ms`.
    pub fn is_ejected(&self, now_ms: u64) -> bool {
        self.ejected_until_ms.load(Relaxed) > now_ms
    }

    /// Records the HTTP version of a response.
    pub fn answered_in(&self, version: Version) {
        let major = if version == Version::HTTP_2 { 2 } else { 1 };
        if self.http_version.load(Relaxed) < major {
            self.http_version.fetch_max(major, Relaxed);
        }
    }

    /// Whether all of the endpoint's responses so far used HTTP/1. `None` before its first
    /// response.
    pub fn speaks_only_http1(&self) -> Option<bool> {
        Some(self.http_version.load(Relaxed)).filter(|major| *major != 0).map(|major| major == 1)
    }

    /// Records the answer to a gRPC probe.
    pub fn note_grpc(&self, is_spoken: bool) {
        self.grpc.store(if is_spoken { 2 } else { 1 }, Relaxed);
    }

    /// Whether the endpoint speaks gRPC. `None` until it has answered a probe.
    pub fn speaks_grpc(&self) -> Option<bool> {
        match self.grpc.load(Relaxed) {
            0 => None,
            answer => Some(answer == 2),
        }
    }

    /// Records a successful response, which resets the failure counts.
    pub fn succeeded(&self) {
        // Load before storing. Usually nothing needs to be written, so cores do not contend for the
        // cache line.
        if self.failures_in_row.load(Relaxed) != 0 {
            self.failures_in_row.store(0, Relaxed);
        }
        if self.ejections.load(Relaxed) != 0 {
            self.ejections.store(0, Relaxed);
        }
    }

    /// Records a failure: a refused or broken connection, a timeout, or a 502, 503 or 504. Returns
    /// whether this failure ejects the address.
    pub fn failed(&self, now_ms: u64) -> bool {
        let failures = self.failures_in_row.fetch_add(1, Relaxed) + 1;
        if failures < FAILURES_BEFORE_EJECTION || self.is_ejected(now_ms) {
            return false;
        }
        // One more failure after an ejection is enough for the next, longer one.
        self.failures_in_row.store(FAILURES_BEFORE_EJECTION - 1, Relaxed);
        let earlier = self.ejections.fetch_add(1, Relaxed);
        let length = Backoff::new(EJECTION_BASE, EJECTION_MAX).delay_after(earlier);
        self.ejected_until_ms.store(now_ms + length.as_millis() as u64, Relaxed);
        true
    }

    /// Resets the failure history, for when another release now runs at this address.
    pub fn forget_failures(&self) {
        self.failures_in_row.store(0, Relaxed);
        self.ejections.store(0, Relaxed);
        self.ejected_until_ms.store(0, Relaxed);
        self.http_version.store(0, Relaxed);
        self.grpc.store(0, Relaxed);
    }
}

/// A request in flight at an endpoint; ends when dropped.
#[derive(Debug)]
pub struct InFlight(Arc<Endpoint>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_is_ejected_after_failures_in_a_row_and_longer_each_time() {
        let endpoint = Endpoint::new("[::1]:80".parse().unwrap()).unwrap();
        for _ in 1..FAILURES_BEFORE_EJECTION {
            assert!(!endpoint.failed(1000));
        }

        endpoint.succeeded();
        for _ in 1..FAILURES_BEFORE_EJECTION {
            assert!(!endpoint.failed(1000));
        }

        assert!(endpoint.failed(1000));
        assert!(endpoint.is_ejected(5999) && !endpoint.is_ejected(6000));
        assert!(!endpoint.failed(2000), "requests in flight do not eject it again");
        assert!(endpoint.failed(6000), "one failure after an ejection is enough");
        assert!(endpoint.is_ejected(15_999) && !endpoint.is_ejected(16_000));

        let mut now_ms = 16_000;
        for _ in 0..40 {
            assert!(endpoint.failed(now_ms));
            now_ms += EJECTION_MAX.as_millis() as u64;
            assert!(!endpoint.is_ejected(now_ms));
        }
    }

    #[test]
    fn in_flight_counts_requests_until_they_end() {
        let endpoint = Arc::new(Endpoint::new("127.0.0.1:80".parse().unwrap()).unwrap());
        let first = endpoint.begin();
        let second = endpoint.begin();
        assert_eq!(endpoint.in_flight(), 2);
        drop((first, second));
        assert_eq!(endpoint.in_flight(), 0);
    }
}

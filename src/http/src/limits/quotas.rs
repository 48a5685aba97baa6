//! Limits per principal: requests per second, and concurrent requests in each class. The class
//! limits isolate kinds of load from each other. These quotas keep one sender from using up a whole
//! class.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::response::{IntoResponse as _, Response};
use hyper::{
    StatusCode,
    header::{HeaderValue, RETRY_AFTER},
};
use parking_lot::Mutex;

use crate::{
    limits::request_classes::{Limits, RequestClass},
    problem::Problem,
};
use swell_values::principal::{Principal, Role};

/// The burst allowance: a principal that has been quiet may send this much time's worth of requests
/// at once.
const BURST: Duration = Duration::from_secs(10);
/// Factor by which a runner's rate is higher than that of others, because it sends the requests of
/// all its builds.
const RUNNER_RATE_TIMES: u32 = 10;
/// Idle accounts are only removed once there are this many accounts.
const ACCOUNTS_MIN: usize = 1024;

/// The limits that apply to each principal. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default)]
pub struct Quota {
    /// Requests per second.
    pub rate: Option<NonZeroU32>,
    /// Concurrent requests in one class. The effective limit is at most a quarter of the class.
    pub concurrency: Option<NonZeroU32>,
}

/// The limit that a request would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exceeded {
    Rate { per_second: u32 },
    Concurrency { class: RequestClass, in_flight: u32 },
}

impl Exceeded {
    /// The error response for the request of `sender`.
    pub fn answer(self, sender: Option<&Principal>) -> Response {
        let sender =
            sender.map_or_else(|| "senders without a token".to_owned(), ToString::to_string);
        let (limit, setting) = match self {
            Self::Rate { per_second } => (format!("{per_second} requests a second"), "token_rate"),
            Self::Concurrency { class, in_flight } => {
                (format!("{in_flight} {} at once", class.name()), "token_concurrency")
            }
        };

        let detail = format!("this server allows {sender} {limit}");
        let hint = format!(
            "retry in a moment, and give each program a token with its own name; `{setting}` in the server's file sets the limit"
        );
        let mut response =
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "rate_limited", detail, hint)
                .retryable()
                .into_response();

        // The lowest possible rate is one request per second.
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(1));
        response
    }
}

/// One principal's current usage of its quota.
#[derive(Debug)]
struct Account {
    /// The time at which its requests so far would have been sent at exactly the allowed rate (the
    /// generic cell rate algorithm).
    paid_at: Instant,
    in_flight: [u32; RequestClass::COUNT],
}

#[derive(Debug, Default)]
struct Accounts {
    /// Accounts by a keyed hash of role and name, so that a request does not have to copy the name.
    by_sender: HashMap<u64, Arc<Mutex<Account>>>,
    /// Number of accounts that remained after idle ones were last removed.
    active: usize,
}

/// The accounts of principals with a current or recent request, and at most as many idle accounts.
#[derive(Debug)]
pub struct Quotas {
    quota: Quota,
    limits: Limits,
    hasher: RandomState,
    accounts: Mutex<Accounts>,
}

impl Quotas {
    /// Gives each principal `quota`, within the class limits `limits`.
    pub fn new(quota: Quota, limits: Limits) -> Self {
        Self { quota, limits, hasher: RandomState::new(), accounts: Mutex::default() }
    }

    /// Counts a request until the returned share is dropped. A refused request is not counted.
    ///
    /// All senders without a token share one account, which has no rate limit. Otherwise an
    /// attacker could use up the rate, and a load balancer would consider this server dead.
    pub fn admit(
        &self,
        sender: Option<&Principal>,
        class: RequestClass,
        now: Instant,
    ) -> Result<Share, Exceeded> {
        let places = u32::try_from(self.limits.of(class)).unwrap_or(u32::MAX);
        let rate = self.quota.rate.map(u32::from);
        let concurrency = self.quota.concurrency.map(u32::from);
        let half = concurrency.map(|_| places / 2);
        let (rate, concurrency) = match sender.map(|sender| sender.role) {
            None => (None, half),
            Some(Role::Runner) if class != RequestClass::Certificates => {
                (rate.map(|rate| rate.saturating_mul(RUNNER_RATE_TIMES)), half)
            }
            // A rate would slow down a restore, and leave the agent no requests for anything else.
            Some(Role::Agent) if class == RequestClass::Volumes => (None, half),
            Some(_) => (rate, concurrency.map(|concurrency| concurrency.min(places / 4))),
        };
        self.count(sender, class, rate, concurrency, now)
    }

    /// Counts a download by a regional cache. A cache downloads for a whole region, so it has no
    /// rate limit and may use half of the class.
    pub fn admit_cache(&self, sender: Option<&Principal>, now: Instant) -> Result<Share, Exceeded> {
        let half = u32::try_from(self.limits.of(RequestClass::Content) / 2).unwrap_or(u32::MAX);
        self.count(sender, RequestClass::Content, None, self.quota.concurrency.map(|_| half), now)
    }

    fn count(
        &self,
        sender: Option<&Principal>,
        class: RequestClass,
        rate: Option<u32>,
        concurrency: Option<u32>,
        now: Instant,
    ) -> Result<Share, Exceeded> {
        let shared = self.account(sender, class, now);
        let mut account = shared.lock();
        let in_flight = account.in_flight[class as usize];
        if concurrency.is_some_and(|concurrency| in_flight >= concurrency.max(1)) {
            return Err(Exceeded::Concurrency { class, in_flight });
        }
        if let Some(per_second) = rate
            && account.paid_at >= now + BURST
        {
            return Err(Exceeded::Rate { per_second });
        }

        let cost = rate.map_or(Duration::ZERO, |rate| Duration::from_secs(1) / rate);
        account.paid_at = account.paid_at.max(now) + cost;
        account.in_flight[class as usize] += 1;
        drop(account);
        Ok(Share { account: shared, class, cost })
    }

    fn account(
        &self,
        sender: Option<&Principal>,
        class: RequestClass,
        now: Instant,
    ) -> Arc<Mutex<Account>> {
        // All join tokens have the same name. Each gets its own account, so that an ended token
        // cannot lock the others out.
        let token = if class == RequestClass::Certificates {
            sender.and_then(|sender| sender.origin.as_ref()?.token)
        } else {
            None
        };
        let key = self.hasher.hash_one(sender.map(|sender| (sender.role, &sender.name, token)));
        let mut accounts = self.accounts.lock();
        if accounts.by_sender.len() >= ACCOUNTS_MIN.max(2 * accounts.active) {
            accounts.by_sender.retain(|_, account| {
                Arc::strong_count(account) > 1 || account.lock().paid_at > now
            });
            accounts.active = accounts.by_sender.len();
        }

        let new =
            || Arc::new(Mutex::new(Account { paid_at: now, in_flight: [0; RequestClass::COUNT] }));
        Arc::clone(accounts.by_sender.entry(key).or_insert_with(new))
    }
}

/// One request in its sender's account.
#[derive(Debug)]
pub struct Share {
    account: Arc<Mutex<Account>>,
    class: RequestClass,
    /// The time between two requests at the sender's rate.
    cost: Duration,
}

impl Share {
    /// Charges further work of this request as another request, and returns the time at which that
    /// work may be done. This does not use the burst allowance, which remains for the sender's
    /// other requests.
    pub fn reserve(&self, now: Instant) -> Instant {
        let mut account = self.account.lock();
        let turn = account.paid_at.max(now);
        account.paid_at = turn + self.cost;
        turn
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.account.lock().in_flight[self.class as usize] -= 1;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use RequestClass::{Read, Watch};
    use swell_values::{ids::TokenId, principal::Origin};

    fn quotas(rate: u32, concurrency: u32) -> Quotas {
        let quota =
            Quota { rate: NonZeroU32::new(rate), concurrency: NonZeroU32::new(concurrency) };
        Quotas::new(quota, Limits { reads: 8, ..Limits::default() })
    }

    fn viewer(name: &str) -> Principal {
        Principal::new(Role::Viewer, name)
    }

    #[test]
    fn principal_has_its_burst_and_then_its_rate() {
        let quotas = quotas(2, 0);
        let now = Instant::now();
        let admitted = |sender: &Principal, at| {
            (0..999).map(|_| quotas.admit(Some(sender), Read, at)).filter(Result::is_ok).count()
        };
        assert_eq!(admitted(&viewer("eve"), now), 20);
        assert_eq!(admitted(&viewer("eve"), now + Duration::from_secs(1)), 2);
        assert_eq!(admitted(&viewer("eve"), now + 100 * BURST), 20);
        assert_eq!(admitted(&viewer("ada"), now), 20);
        assert_eq!(admitted(&Principal::new(Role::Runner, "ada"), now), 200);
    }

    #[test]
    fn cache_has_no_rate_since_it_asks_for_a_whole_region() {
        let quotas = quotas(2, 0);
        let now = Instant::now();
        let cache = Principal::new(Role::Agent, "cache");
        assert!((0..9999).all(|_| quotas.admit_cache(Some(&cache), now).is_ok()));
    }

    #[test]
    fn nobody_takes_a_whole_class() {
        let quotas = quotas(0, 5);
        let now = Instant::now();
        let eve = viewer("eve");
        let held = |sender, class| {
            (0..99).filter_map(|_| quotas.admit(sender, class, now).ok()).collect::<Vec<_>>()
        };
        let shares = [held(Some(&eve), Watch), held(Some(&eve), Read), held(None, Read)];
        assert_eq!(shares.map(|shares| shares.len()), [5, 2, 4]);
        assert_eq!(held(Some(&eve), Watch).len(), 5, "those before have ended");
    }

    #[test]
    fn join_token_keeps_no_other_out() {
        let quotas = quotas(0, 64);
        let now = Instant::now();
        let held = [1, 2].map(|token| {
            let origin = Origin { token: Some(TokenId(token)), address: [192, 0, 2, 1].into() };
            let sender = Principal::new(Role::Runner, "join").with_origin(origin);
            (0..99)
                .filter_map(|_| quotas.admit(Some(&sender), RequestClass::Certificates, now).ok())
                .collect::<Vec<_>>()
        });
        assert_eq!(held.map(|shares| shares.len()), [8, 8]);
    }

    #[test]
    fn streams_of_one_principal_take_turns_at_its_rate() {
        let quotas = quotas(1, 0);
        let now = Instant::now();
        let streams = [(); 2].map(|()| quotas.admit(Some(&viewer("eve")), Watch, now).unwrap());
        assert_eq!(
            [0, 1, 0].map(|stream| (streams[stream].reserve(now) - now).as_secs()),
            [2, 3, 4]
        );
    }

    #[test]
    fn only_idle_accounts_are_forgotten() {
        let quotas = quotas(1, 1);
        let now = Instant::now();
        let _held = quotas.admit(Some(&viewer("eve")), Read, now).unwrap();
        for number in 0..5000 {
            quotas.admit(Some(&viewer(&number.to_string())), Read, now + number * BURST).unwrap();
        }
        assert!(quotas.accounts.lock().by_sender.len() <= ACCOUNTS_MIN);
        assert!(quotas.admit(Some(&viewer("eve")), Read, now).is_err());
    }
}

//! The report: what gateways have measured of one service at one weight. It is the judge's input.

pub(crate) mod routes;
pub(crate) mod survey;

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use crate::{
    bounded::{Bounded, Merge},
    ending::Class,
    histogram::{bucket_of, latency_of},
    report::routes::{Examples, RouteReport, Routes},
    report::survey::Surveyed,
    route::Route,
    source::{Quota, SERVED_FACTOR, Source, client_of},
    split::{Arm, Shares, Side, User},
    totals::{Figures, Totals},
};

const MARKS_MAX: usize = 4096;
const DRAWS_MAX: usize = 1024;
const SECONDS_MAX: usize = 360;

/// Number of users on each side whose latencies are sampled.
const SAMPLE_MAX: usize = 128;

/// Minimum duration of a round that ends because the marks are full. Heavy traffic fills them at
/// once, and the judge needs several seconds of them.
const ROUND_SECONDS_MIN: u32 = 10;

/// Declares a struct that is serialized as a list. A report holds thousands of such structs, and
/// field names would triple its size.
macro_rules! compact {
    ($(#[$meta:meta])* struct $name:ident { $($(#[$field_meta:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
        pub(crate) struct $name { $($(#[$field_meta])* pub(crate) $field: $type,)* }

        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                ($(self.$field,)*).serialize(serializer)
            }
        }
    };
}

compact! {
    /// The failures of one user in this round.
    struct Failures {
        /// The Unix second of the first failure.
        first: u32,
        /// Seconds from the first failure to the last.
        span: u32,
        count: u32,
        /// Where the user comes from, if users come from many addresses.
        #[serde(default)]
        source: Option<Source>,
    }
}

impl Failures {
    fn last(self) -> u32 {
        self.first.saturating_add(self.span)
    }
}

impl Merge for Failures {
    fn merge(&mut self, other: Self) {
        let first = self.first.min(other.first);
        *self = Self {
            first,
            span: self.last().max(other.last()) - first,
            count: self.count.saturating_add(other.count),
            source: self.source.max(other.source),
        };
    }
}

compact! {
    /// The one user who is drawn to represent all very slow requests of a second. The lowest ticket
    /// wins, even across gateways.
    struct Draw {
        ticket: u32,
        user: User,
        #[serde(default)]
        source: Option<Source>,
    }
}

impl Merge for Draw {
    fn merge(&mut self, other: Self) {
        if (other.ticket, other.user, other.source) < (self.ticket, self.user, self.source) {
            *self = other;
        }
    }
}

compact! {
    /// The geometric mean of some latencies, which a few outliers hardly move.
    #[derive(Default)]
    struct Typical {
        count: u64,
        bucket_sum: u64,
    }
}

impl Typical {
    pub(crate) fn of(latency_us: u64) -> Self {
        Self { count: 1, bucket_sum: bucket_of(latency_us).into() }
    }

    /// The mean in microseconds. NaN if no latency was recorded.
    pub(crate) fn latency_us(self) -> f64 {
        latency_of(self.bucket_sum as f64 / self.count as f64)
    }
}

impl Merge for Typical {
    fn merge(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.bucket_sum = self.bucket_sum.saturating_add(other.bucket_sum);
    }
}

compact! {
    /// How many of one user's requests were unusual.
    struct Mix {
        requests: u64,
        unusual: u64,
    }
}

impl Merge for Mix {
    fn merge(&mut self, other: Self) {
        self.requests.merge(other.requests);
        self.unusual.merge(other.unusual);
    }
}

compact! {
    /// The measurements of one second.
    #[derive(Default)]
    struct Second {
        /// Requests of the new arm.
        requests: u64,
        /// Errors of the new arm.
        errors: u64,
        /// Requests of the new arm that were slow compared with the old release's p90. They show
        /// when the new release stalled.
        slow: u64,
        /// Typical latency of the new group. `control` is that of a control group of equal size.
        /// Without a control group, `new` covers all users.
        new: Typical,
        control: Typical,
    }
}

impl Merge for Second {
    fn merge(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.slow = self.slow.saturating_add(other.slow);
        self.new.merge(other.new);
        self.control.merge(other.control);
    }
}

/// Everything that the judge needs, from one gateway or merged from several. Its size is bounded,
/// even when it is deserialized.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub(crate) new: Totals,
    pub(crate) paired: Totals,
    pub(crate) rest: Totals,
    /// The old release's totals from the last minutes before this weight took effect.
    pub(crate) baseline: Totals,
    /// The marks: one for each user of the new arm or the control who had a failure in this round.
    pub(crate) marks: Bounded<User, Failures, MARKS_MAX>,
    /// The draws of this round, by Unix second.
    pub(crate) draws: Bounded<u32, Draw, DRAWS_MAX>,
    /// The latest seconds that had requests, newest first.
    pub(crate) seconds: Bounded<Reverse<u32>, Second, SECONDS_MAX>,
    pub(crate) new_users: Bounded<User, Typical, SAMPLE_MAX>,
    pub(crate) control_users: Bounded<User, Typical, SAMPLE_MAX>,
    /// A sample of each side's users, whatever their outcomes.
    pub(crate) new_mix: Bounded<User, Mix, SAMPLE_MAX>,
    pub(crate) control_mix: Bounded<User, Mix, SAMPLE_MAX>,
    /// The new release's failed exchanges.
    pub failures: Examples,
    /// The new release's unusual exchanges.
    pub unusual: Examples,
    pub(crate) routes: Routes,
    /// The requests with a cookie or credentials, on all known routes together. A scanner's errors
    /// are not among them, even if it shares its address with the users.
    pub(crate) regulars: RouteReport,
    /// All requests of main clients, while the other fields bound the weight of each address.
    pub(crate) main_clients: RouteReport,
    /// Whether one address made most of the new release's load at some time. See [`crate::Floods`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_flooded: bool,
    /// Unlike the other fields, this covers the earlier bakes too.
    #[serde(skip_serializing_if = "Surveyed::is_empty")]
    pub(crate) surveyed: Surveyed,
}

impl Report {
    /// The requests that reached `arm`, including those that decisions ignore.
    pub fn all_requests(&self, arm: Arm) -> u64 {
        let totals = match arm {
            Arm::New => &self.new,
            Arm::Paired => &self.paired,
            Arm::Rest => &self.rest,
        };
        totals.unweighted().requests
    }

    /// The new release's failed requests, including those that decisions ignore.
    pub fn all_new_failures(&self) -> u64 {
        self.new.unweighted().errors
    }

    /// The new release's requests by client, where clients that one person may have invented are
    /// one. The keys mean nothing, but stay the same during a rollout. The key `None` has the
    /// ignored requests, and what a client outside the sample may have sent.
    pub fn new_requests_by_client(&self) -> BTreeMap<Option<u64>, u64> {
        let mut clients: BTreeMap<Option<u64>, u64> = BTreeMap::new();
        for (user, mix) in self.new_mix.iter() {
            clients.entry(Some(client_of(user))).or_default().merge(mix.requests);
        }

        let mut unknown = self.all_requests(Arm::New).saturating_sub(self.new.requests);
        if self.new_mix.is_full() {
            let busiest = clients.values().copied().max().unwrap_or(0);
            unknown.merge(busiest.saturating_mul(SERVED_FACTOR.into()));
        }
        clients.insert(None, unknown);
        clients
    }

    /// Adds the report of another gateway. The order matters only for which routes are kept, if
    /// there are too many. A report that is merged twice counts twice.
    pub fn merge(&mut self, other: &Self) {
        self.new.add(&other.new);
        self.paired.add(&other.paired);
        self.rest.add(&other.rest);
        self.baseline.add(&other.baseline);
        self.marks.merge(&other.marks);
        self.draws.merge(&other.draws);
        self.seconds.merge(&other.seconds);
        self.new_users.merge(&other.new_users);
        self.control_users.merge(&other.control_users);
        self.new_mix.merge(&other.new_mix);
        self.control_mix.merge(&other.control_mix);
        self.failures.merge(&other.failures);
        self.unusual.merge(&other.unusual);
        self.routes.merge(&other.routes);
        self.regulars.merge(&other.regulars);
        self.main_clients.merge(&other.main_clients);
        self.is_flooded |= other.is_flooded;
        self.surveyed.merge(&other.surveyed);
    }

    /// Up to [`crate::ROUTES_MAX`] routes that the old release is known to serve, by name.
    pub fn routes(&self) -> impl Iterator<Item = (&Route, &RouteReport)> {
        self.routes.0.iter()
    }

    /// This report without the marks and draws that exceed the weight of their address. Each
    /// gateway bounds that weight too, but one client can visit them all.
    pub fn weighed(&self, shares: Shares) -> Self {
        let mut report = self.clone();
        let of_mark = |user, mark: Failures| (shares.side(user), mark.source);
        remove_excess(&mut report.draws, |_, draw| (shares.side(draw.user), draw.source));
        for (user, mark) in remove_excess(&mut report.marks, of_mark) {
            report.totals_mut(shares.arm(user)).discount_errors(mark.count.into());
        }

        for route in report.routes.0.values_mut().chain([&mut report.regulars]) {
            for (user, mark) in remove_excess(&mut route.marks, of_mark) {
                let is_new = shares.arm(user) == Arm::New;
                let totals = if is_new { &mut route.new } else { &mut route.old };
                totals.discount_errors(mark.count.into());
            }
        }
        report
    }

    /// Whether the control's failures are spread over its users, unlike those of one client that
    /// retries a broken request. True without a control.
    pub fn are_old_failures_widespread(&self, shares: Shares) -> bool {
        let failed =
            self.marks.iter().filter(|(user, _)| shares.side(*user) == Some(Side::Control));
        2 * failed.count() >= self.control_mix.iter().count()
    }

    /// Whether the new release's share of unusual answers is a quarter above the old one's. Unlike
    /// the judge's signal, this needs no number of requests.
    pub fn has_more_unusual_answers(&self) -> bool {
        let share = |unusual: u64, requests: u64| unusual as f64 / requests.max(1) as f64;
        let mut old = self.paired.clone();
        old.add(&self.rest);
        share(self.new.unusual, self.new.requests) > share(old.unusual, old.requests) + 0.25
    }

    /// Whether the round must end because no more marks or draws fit. Until it ends, the report
    /// keeps an unbiased sample of the marks.
    pub fn is_full(&self) -> bool {
        let seconds = || {
            let first = self.marks.values().map(|mark| mark.first).min().unwrap_or(0);
            self.marks.values().map(Failures::last).max().unwrap_or(0) - first
        };
        self.draws.is_full() || (self.marks.is_full() && seconds() >= ROUND_SECONDS_MIN)
    }

    /// The figures of the new release, and those of the control. At [`crate::Weight::ALL`] the
    /// baseline takes the control's place.
    pub fn figures(&self, shares: Shares) -> (Figures, Figures) {
        (self.new.figures(), self.old(shares).figures())
    }

    /// The totals that the new release is compared with.
    pub(crate) fn old(&self, shares: Shares) -> Totals {
        if !shares.has_control() {
            return self.baseline.clone();
        }
        let mut control = self.paired.clone();
        if shares.control_includes_rest() {
            control.add(&self.rest);
        }
        control
    }

    /// This report without the seconds and draws before the Unix second `first`.
    pub(crate) fn since(&self, first: u32) -> Self {
        let mut report = self.clone();
        report.seconds.retain(|Reverse(at)| at >= first);
        report.draws.retain(|at| at >= first);
        report
    }

    /// One count for each of the latest seconds that had requests, newest first.
    pub(crate) fn each_second(&self, count: fn(Second) -> u64) -> impl Iterator<Item = (u32, u64)> {
        self.seconds.iter().map(move |(Reverse(at), second)| (at, count(second)))
    }

    pub(crate) fn totals_mut(&mut self, arm: Arm) -> &mut Totals {
        match arm {
            Arm::New => &mut self.new,
            Arm::Paired => &mut self.paired,
            Arm::Rest => &mut self.rest,
        }
    }
}

/// Removes and returns the entries beyond the bound of their source on their side.
fn remove_excess<K: Ord + Copy, V: Merge, const MAX: usize>(
    entries: &mut Bounded<K, V, MAX>,
    origin: impl Fn(K, V) -> (Option<Side>, Option<Source>),
) -> Vec<(K, V)> {
    let mut quotas = [Quota::default(), Quota::default()];
    for (key, value) in entries.iter() {
        if let (Some(side), Some(source)) = origin(key, value) {
            quotas[side as usize].note(source);
        }
    }

    let mut removed = Vec::new();
    for (key, value) in entries.iter() {
        if let (Some(side), Some(source)) = origin(key, value)
            && !quotas[side as usize].take(source, Class::Failed)
        {
            removed.push((key, value));
        }
    }
    for (key, _) in &removed {
        entries.remove(key);
    }
    removed
}

//! The part of a report that is about single routes, and the details that a verdict quotes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

use crate::{
    bounded::{Bounded, Merge},
    ending::Ending,
    report::{Failures, Typical},
    route::Route,
    split::User,
    totals::Totals,
};

/// The most routes in a report.
pub const ROUTES_MAX: usize = 32;

const MARKS_MAX: usize = 128;

/// Number of users on each side whose latencies on a route are sampled.
const SAMPLE_MAX: usize = 32;

/// The most refused users that are counted on a route.
pub(crate) const REFUSED_USERS_MAX: usize = 16;

const ENDINGS_MAX: usize = 32;
const REQUEST_IDS_MAX: usize = 3;
const REQUEST_ID_BYTES_MAX: usize = 128;

impl Merge for u64 {
    fn merge(&mut self, other: Self) {
        *self = self.saturating_add(other);
    }
}

/// How the new release's exchanges of one class ended, with a few of their ids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Examples {
    endings: Bounded<Ending, u64, ENDINGS_MAX>,
    request_ids: RequestIds,
}

impl Examples {
    /// The endings with their counts, the most frequent first.
    pub fn endings(&self) -> Vec<(Ending, u64)> {
        let mut endings: Vec<_> = self.endings.iter().collect();
        endings.sort_by_key(|(_, count)| Reverse(*count));
        endings
    }

    /// Up to three request ids. They are safe to print.
    pub fn request_ids(&self) -> impl Iterator<Item = &str> {
        self.request_ids.0.iter().map(String::as_str)
    }

    pub(crate) fn record(&mut self, ending: Ending, request_id: &str) {
        self.endings.add(ending, 1);
        if self.request_ids.0.len() < REQUEST_IDS_MAX {
            self.request_ids.add(request_id);
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.endings.merge(&other.endings);
        for id in other.request_ids() {
            self.request_ids.add(id);
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<String>")]
struct RequestIds(BTreeSet<String>);

impl RequestIds {
    fn add(&mut self, id: &str) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_=:".contains(&byte);
        if (1..=REQUEST_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_plain) {
            self.0.insert(id.to_owned());
        }
        if self.0.len() > REQUEST_IDS_MAX {
            self.0.pop_last();
        }
    }
}

impl From<Vec<String>> for RequestIds {
    fn from(list: Vec<String>) -> Self {
        let mut ids = Self::default();
        for id in &list {
            ids.add(id);
        }
        ids
    }
}

/// The exchanges of a route that ended in a [refusal](Ending::is_refusal).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refusals {
    pub(crate) new: Examples,
    /// Some of the users whom the new release refused, and how often.
    pub(crate) users: Bounded<User, u64, REFUSED_USERS_MAX>,
    /// The number of the control's refusals.
    pub(crate) old: u64,
}

impl Refusals {
    fn merge(&mut self, other: &Self) {
        self.new.merge(&other.new);
        self.users.merge(&other.users);
        self.old.merge(other.old);
    }
}

/// The requests for one route. Latencies leave out errors and refusals, which are often quick.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteReport {
    pub new: Totals,
    /// The control's requests. Empty if there is no control.
    pub old: Totals,
    pub failures: Examples,
    pub(crate) refusals: Refusals,
    /// The users of both sides who had a failure on this route in this round.
    pub(crate) marks: Bounded<User, Failures, MARKS_MAX>,
    pub(crate) new_users: Bounded<User, Typical, SAMPLE_MAX>,
    pub(crate) control_users: Bounded<User, Typical, SAMPLE_MAX>,
    /// Requests of both sides that were slow for this route.
    pub(crate) slow: u64,
}

impl RouteReport {
    pub(crate) fn merge(&mut self, other: &Self) {
        self.new.add(&other.new);
        self.old.add(&other.old);
        self.failures.merge(&other.failures);
        self.refusals.merge(&other.refusals);
        self.marks.merge(&other.marks);
        self.new_users.merge(&other.new_users);
        self.control_users.merge(&other.control_users);
        self.slow.merge(other.slow);
    }

    /// Routes with a larger share of failed or slow requests come first, and then busier ones. The
    /// order ignores which side had the trouble, so that choosing by it favors neither release.
    pub(crate) fn priority(&self) -> (u64, u64) {
        let requests = self.new.requests.saturating_add(self.old.requests);
        let errors = self.new.errors.saturating_add(self.old.errors);
        let trouble = errors.saturating_mul(4).saturating_add(self.slow);
        (trouble.saturating_mul(1000) / requests.saturating_add(20), requests)
    }
}

/// The [`ROUTES_MAX`] routes with the highest priority.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<Route, RouteReport>")]
pub(crate) struct Routes(pub(crate) BTreeMap<Route, RouteReport>);

impl Routes {
    pub(crate) fn select<'a>(all: impl Iterator<Item = (&'a Route, &'a RouteReport)>) -> Self {
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|(_, report)| Reverse(report.priority()));
        all.truncate(ROUTES_MAX);
        Self(all.into_iter().map(|(route, report)| (*route, report.clone())).collect())
    }

    /// A route may lack the requests of some gateways, but then it lacks them on both sides.
    pub(crate) fn merge(&mut self, other: &Self) {
        for (route, report) in &other.0 {
            self.0.entry(*route).or_default().merge(report);
        }
        *self = std::mem::take(&mut self.0).into();
    }
}

impl From<BTreeMap<Route, RouteReport>> for Routes {
    fn from(all: BTreeMap<Route, RouteReport>) -> Self {
        if all.len() > ROUTES_MAX { Self::select(all.iter()) } else { Self(all) }
    }
}

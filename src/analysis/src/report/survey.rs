//! The part of a report that covers all bakes so far: names that answers have lost, and the routes
//! that users reach.
//!
//! One user may visit several gateways. Their counts are therefore not added up, and a merge keeps
//! those of the gateway that saw the most.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

use crate::{histogram::Histogram, outline::Name, route::Route};

const LOSSES_MAX: usize = 32;

/// The most routes whose users are counted.
pub(crate) const USED_ROUTES_MAX: usize = 64;

/// What a [`crate::Survey`] has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Surveyed {
    pub(crate) losses: Losses,
    /// The number of names that were compared. Each may seem lost by chance.
    pub(crate) names: u32,
    /// The users of all routes together.
    pub(crate) everybody: Usage,
    /// The routes that the old release serves.
    pub(crate) known: Usages,
    /// The routes that only the new release serves.
    pub(crate) added: Usages,
}

impl Surveyed {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.losses = [&self.losses.0[..], &other.losses.0[..]].concat().into();
        self.names = self.names.saturating_add(other.names);
        self.everybody.merge(&other.everybody);
        self.known.merge(&other.known);
        self.added.merge(&other.added);
    }
}

/// A name that nearly all sampled answers of the old release had, and none of the new release's.
/// Each address counts with one answer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Loss {
    pub(crate) route: Route,
    pub(crate) name: Name,
    pub(crate) new_lacking: u32,
    pub(crate) old_lacking: u32,
    pub(crate) old_having: u32,
}

/// The losses that the most addresses have seen, each once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Loss>")]
pub(crate) struct Losses(pub(crate) Vec<Loss>);

impl From<Vec<Loss>> for Losses {
    fn from(mut losses: Vec<Loss>) -> Self {
        losses.sort_unstable();
        losses.sort_by_key(|loss| Reverse(loss.new_lacking));
        let mut listed = BTreeSet::new();
        losses.retain(|loss| {
            listed.len() < LOSSES_MAX && listed.insert((loss.route, loss.name.clone()))
        });
        losses.shrink_to_fit();
        Self(losses)
    }
}

/// A sample of the users of one route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) users: u32,
    /// Those of them who had the new release.
    pub(crate) new_users: u32,
    /// How many of them the split gives to the new release on average, in millionths.
    pub(crate) expected: u64,
    /// Whether the new release has answered that the route has moved or is gone for good.
    pub(crate) is_retired: bool,
    /// The number of requests of each user at the present weight.
    pub(crate) new_calls: Histogram,
    pub(crate) old_calls: Histogram,
}

impl Usage {
    fn merge(&mut self, other: &Self) {
        if (other.users, other.new_users) > (self.users, self.new_users) {
            self.clone_from(other);
        }
    }
}

/// The users of up to [`USED_ROUTES_MAX`] routes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<Route, Usage>")]
pub(crate) struct Usages(pub(crate) BTreeMap<Route, Usage>);

impl Usages {
    fn merge(&mut self, other: &Self) {
        for (route, usage) in &other.0 {
            self.0.entry(*route).or_default().merge(usage);
        }
        *self = std::mem::take(&mut self.0).into();
    }
}

impl From<BTreeMap<Route, Usage>> for Usages {
    fn from(all: BTreeMap<Route, Usage>) -> Self {
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|(_, usage)| Reverse(usage.users));
        Self(all.into_iter().take(USED_ROUTES_MAX).collect())
    }
}

//! What signals find, in the form that verdicts store. Everything here is bounded, and holds
//! neither a raw path nor any output of a service.

use serde::{Deserialize, Serialize};

use crate::{statistics::Rate, totals::Figures};

/// The way in which a release is worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Symptom {
    Errors,
    Latency,
    /// Answers that are no failures, but serve nobody, such as a 404.
    Unusual,
    /// The release lacks the fingerprinted files that users ask for.
    Assets,
    /// Both releases fail far more than the old one did before, which can hide a difference.
    SharedErrors,
}

/// What a concern does to a rollout. More severe ones sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// The release is clearly worse.
    RollBack,
    /// The release is clearly different, but a person may have intended that.
    Pause,
    /// The release looks worse. During a bake this comes and goes by chance, so it pauses the
    /// rollout only if it still holds at the end.
    PauseAtEnd,
    /// The concern is shown, and stops nothing.
    Warn,
}

/// The requests of one release, and how many of them show a symptom.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    pub affected: u64,
    pub requests: u64,
}

impl Count {
    /// Limits `affected` to `requests`, since a report may claim anything.
    pub fn new(affected: u64, requests: u64) -> Self {
        Self { affected: affected.min(requests), requests }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            affected: self.affected.saturating_add(other.affected),
            requests: self.requests.saturating_add(other.requests),
        }
    }

    pub(crate) fn rate(self) -> Rate {
        Rate::new(self.affected, self.requests)
    }

    pub(crate) fn share(self) -> f64 {
        self.rate().share()
    }
}

/// One thing that a signal holds against the new release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Concern {
    pub symptom: Symptom,
    pub severity: Severity,
    /// The route, such as `POST /orders/:id/pay`. None if the concern is about all requests.
    pub route: Option<String>,
    pub new: Count,
    pub old: Count,
    /// The ids of a few affected requests, as in the gateways' access logs.
    pub request_ids: Vec<String>,
}

/// The requests of both releases on one route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteFigures {
    pub route: String,
    pub new: Figures,
    pub old: Figures,
}

/// What a verdict says beyond the totals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// The most severe first.
    pub concerns: Vec<Concern>,
    /// The routes with a concern, and then the busiest ones.
    pub routes: Vec<RouteFigures>,
}

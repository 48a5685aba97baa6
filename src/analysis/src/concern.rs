//! What signals find, in the form that verdicts store. Everything here is bounded, and holds
//! neither a raw path nor any output of a service.

use serde::{Deserialize, Serialize};

use crate::{
    ending::Ending,
    outline::Name,
    report::Report,
    report::routes::Examples,
    route::Route,
    statistics::Rate,
    totals::{Figures, Totals},
};

/// The most endings that a concern lists.
const ENDINGS_MAX: usize = 4;

/// From this many requests on, it means something if all of them are affected.
const TOTAL_REQUESTS_MIN: u64 = 3;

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
    /// The few addresses that carry much of the traffic get errors, unusual answers or slow ones.
    MainClients,
    /// The release fails more requests, but most of those could be a stranger's.
    IgnoredErrors,
    /// A route's answers lack a JSON key or a cookie that the old release always gives.
    LostNames,
    /// The release's users call a route far less often than the old one's, or far more.
    RouteUse,
    /// The release is slower, but the gap is shrinking.
    WarmUp,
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

    pub(crate) fn failed(totals: &Totals) -> Self {
        Self::new(totals.errors, totals.requests)
    }

    pub(crate) fn slow(totals: &Totals, slow_us: f64) -> Self {
        Self::new(totals.latencies.count_above(slow_us), totals.latencies.count())
    }

    /// These endings among the requests that did not fail. With failed requests included, the fix
    /// for an outage would seem to add redirects.
    pub(crate) fn answered_with(endings: &[(Ending, u64)], totals: &Totals) -> Self {
        let affected = endings.iter().map(|(_, count)| *count).fold(0, u64::saturating_add);
        Self::new(affected.min(totals.unusual), totals.requests.saturating_sub(totals.errors))
    }

    /// Whether there were several requests, and all were affected.
    pub(crate) fn is_total(self) -> bool {
        self.requests >= TOTAL_REQUESTS_MIN && self.affected == self.requests
    }

    pub(crate) fn minus(self, part: Self) -> Self {
        Self::new(
            self.affected.saturating_sub(part.affected),
            self.requests.saturating_sub(part.requests),
        )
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
    /// How the affected requests of this bake ended, the most frequent ending first.
    pub endings: Vec<(Ending, u64)>,
    /// The ids of a few affected requests, as in the gateways' access logs.
    pub request_ids: Vec<String>,
    /// For [`Symptom::LostNames`]. The counts are then of addresses, each with one answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<Name>,
    /// For [`Symptom::RouteUse`]: how often the new release's users call the route, as a percentage
    /// of how often the old release's users do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub use_percent: Option<u32>,
}

impl Concern {
    /// A concern about all requests, without examples.
    pub fn new(symptom: Symptom, severity: Severity, new: Count, old: Count) -> Self {
        Self {
            symptom,
            severity,
            route: None,
            new,
            old,
            endings: Vec::new(),
            request_ids: Vec::new(),
            lost: Vec::new(),
            use_percent: None,
        }
    }

    /// The new release's failures in `report`, without a comparison. The concern names a route if
    /// most of them are on it.
    pub fn of_failures(report: &Report) -> Self {
        let new = Count::failed(&report.new);
        let concern = Self::new(Symptom::Errors, Severity::RollBack, new, Count::default())
            .with_examples(&report.failures);
        match report.routes().find(|(_, route)| route.new.errors > new.affected / 2) {
            Some((name, _)) => concern.on(name),
            None => concern,
        }
    }

    pub(crate) fn on(self, route: &Route) -> Self {
        Self { route: Some(route.to_string()), ..self }
    }

    pub(crate) fn with_examples(self, examples: &Examples) -> Self {
        let request_ids = examples.request_ids().map(str::to_owned).collect();
        Self { request_ids, ..self.with_endings(&examples.endings()) }
    }

    pub(crate) fn with_endings(self, endings: &[(Ending, u64)]) -> Self {
        Self { endings: endings.iter().take(ENDINGS_MAX).copied().collect(), ..self }
    }

    /// Whether `ending` is at least a quarter as frequent as the most frequent one. The usual few
    /// 404s beside a login wall are not.
    pub(crate) fn is_mainly(&self, ending: Ending) -> bool {
        let most = self.endings.first().map_or(0, |(_, count)| *count);
        self.endings
            .iter()
            .any(|(listed, count)| *listed == ending && count.saturating_mul(4) >= most)
    }

    /// Whether `other` may be the same fault. A fault on one route also shows in the totals.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.symptom == other.symptom
            && (self.route.is_none() || other.route.is_none() || self.route == other.route)
    }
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

impl Details {
    /// The severity of the most severe concern.
    pub fn severity(&self) -> Option<Severity> {
        self.concerns.first().map(|concern| concern.severity)
    }

    /// Whether a concern is about this route.
    pub fn has_concern_on(&self, route: &str) -> bool {
        self.concerns.iter().any(|concern| concern.route.as_deref() == Some(route))
    }
}

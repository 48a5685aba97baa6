//! The API's views of what the judge holds against a release, and of its table of routes.

use serde::{Deserialize, Serialize};
use swell_analysis::{Concern, RouteFigures, Severity, Symptom};
use swell_records::rollout::TrafficEvidence;
use utoipa::ToSchema;

use super::{
    ArmView,
    judgment::{self, Compared},
};
use crate::open::Open;

/// Way in which a release is worse. `shared-errors` means that the errors of both releases jumped.
/// `main-clients` means that the busiest addresses fare worse, and `ignored-errors` that the
/// additional errors could be a stranger's. `names-lost` means that answers lack a JSON key or a
/// cookie, `route-use` that users call a route far less or far more, and `warm-up` that the release
/// is slower but catching up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SymptomView {
    Errors,
    Latency,
    UnusualAnswers,
    AssetsMissing,
    SharedErrors,
    MainClients,
    IgnoredErrors,
    NamesLost,
    RouteUse,
    WarmUp,
}

impl From<Symptom> for SymptomView {
    fn from(symptom: Symptom) -> Self {
        match symptom {
            Symptom::Errors => Self::Errors,
            Symptom::Latency => Self::Latency,
            Symptom::Unusual => Self::UnusualAnswers,
            Symptom::Assets => Self::AssetsMissing,
            Symptom::SharedErrors => Self::SharedErrors,
            Symptom::MainClients => Self::MainClients,
            Symptom::IgnoredErrors => Self::IgnoredErrors,
            Symptom::LostNames => Self::NamesLost,
            Symptom::RouteUse => Self::RouteUse,
            Symptom::WarmUp => Self::WarmUp,
        }
    }
}

/// Effect of a concern. `pause-at-end` pauses only if the concern still holds when the bake ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ConcernSeverity {
    RollBack,
    Pause,
    PauseAtEnd,
    Warn,
}

impl From<Severity> for ConcernSeverity {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::RollBack => Self::RollBack,
            Severity::Pause => Self::Pause,
            Severity::PauseAtEnd => Self::PauseAtEnd,
            Severity::Warn => Self::Warn,
        }
    }
}

/// One thing that the judge holds against the new release.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ConcernView {
    /// Way in which the release is worse.
    #[schema(value_type = SymptomView)]
    pub symptom: Open<SymptomView>,
    /// Effect on the rollout.
    #[schema(value_type = ConcernSeverity)]
    pub severity: Open<ConcernSeverity>,
    /// Route, such as `POST /checkout`; null if the concern is about all requests.
    pub route: Option<String>,
    /// The concern as a sentence, with the figures of both releases.
    pub summary: String,
    /// How the affected requests ended, such as `500` or `hung`, the most frequent first.
    pub statuses: Vec<String>,
    /// Ids of up to three affected requests, as in the gateways' access logs.
    pub request_ids: Vec<String>,
}

impl ConcernView {
    /// The concerns of `evidence`, the most severe first.
    pub fn all(evidence: &TrafficEvidence, compared: &Compared) -> Vec<Self> {
        let of = |concern: &Concern| Self {
            symptom: Open::Known(concern.symptom.into()),
            severity: Open::Known(concern.severity.into()),
            route: concern.route.clone(),
            summary: judgment::concern(concern, evidence, compared),
            statuses: concern.endings.iter().map(|(ending, _)| ending.to_string()).collect(),
            request_ids: concern.request_ids.clone(),
        };
        evidence.details.concerns.iter().map(of).collect()
    }
}

/// Requests of both releases on one route.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RouteTrafficView {
    /// Method and path, with ids folded, such as `POST /orders/:id/pay`.
    pub route: String,
    /// Requests of the new release.
    pub new: ArmView,
    /// Requests of the old release.
    pub old: ArmView,
    /// Whether one of the judge's concerns is about this route.
    pub has_concern: bool,
}

impl RouteTrafficView {
    /// The routes of `evidence`.
    pub fn all(evidence: &TrafficEvidence, compared: &Compared) -> Vec<Self> {
        let of = |figures: &RouteFigures| Self {
            route: figures.route.clone(),
            new: ArmView::of(&compared.new, figures.new),
            old: ArmView::of(&compared.old, figures.old),
            has_concern: evidence.details.has_concern_on(&figures.route),
        };
        evidence.details.routes.iter().map(of).collect()
    }
}

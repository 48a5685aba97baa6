//! The API's views of traffic: its split between two releases, and the gateways' measurements. They
//! never include the secret of a split.

pub mod analysis;
pub mod concern;
pub mod domain;
pub mod finding;
pub mod history;
pub mod judgment;
pub mod watch;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_analysis::{Assessment, Figures, Finding, Symptom, Weight};
use swell_records::{
    gate::Gate,
    rollout::{Deployment, Settings, Split, SplitPhase, TrafficEvidence, state::Step},
};
use swell_wire::routing::traffic::RecentTotals;
use utoipa::ToSchema;

use self::{
    concern::{ConcernView, RouteTrafficView},
    judgment::{Compared, millis},
};
use crate::open::Open;

/// A share of the traffic, in percent.
pub(crate) fn percent(weight: Weight) -> f64 {
    f64::from(weight.min(Weight::ALL).0) / 10_000.0
}

/// Stage of a split.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SplitState {
    /// The rollout is running, or the watch after it has moved some users back.
    Trial,
    /// The new release has all traffic, and the old one is kept warm.
    Complete,
    /// The old release has all traffic again.
    Withdrawn,
}

/// Division of a deployment's traffic between two releases.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SplitView {
    /// Id of the rollout that made the split.
    pub rollout: String,
    /// Release that this rollout deploys.
    pub new_release: String,
    /// Release that was stable when this rollout began.
    pub old_release: String,
    /// The new release's share of the traffic, in percent.
    pub share: f64,
    /// Stage of the split.
    #[schema(value_type = SplitState)]
    pub phase: Open<SplitState>,
    /// The new release's share in each region, in percent. Empty unless the rollout changes one
    /// region at a time.
    pub regions: BTreeMap<String, f64>,
    /// Time at which the old release will be stopped. Null unless it is kept warm.
    pub warm_until: Option<u64>,
}

impl SplitView {
    /// The current split of `deployment`, without its secret.
    pub fn present(deployment: &Deployment) -> Option<Self> {
        deployment.present_split().map(Self::of)
    }

    fn of(split: &Split) -> Self {
        let regions = split.trial().into_iter().flat_map(|trial| &trial.regions);
        let phase = match split.phase {
            SplitPhase::Trial(_) | SplitPhase::Suspended { .. } => SplitState::Trial,
            SplitPhase::Complete { .. } => SplitState::Complete,
            SplitPhase::Withdrawn => SplitState::Withdrawn,
        };
        Self {
            rollout: split.rollout.to_string(),
            new_release: split.new.to_string(),
            old_release: split.old.to_string(),
            share: percent(split.weight()),
            phase: Open::Known(phase),
            regions: regions
                .map(|(region, shares)| (region.clone(), percent(shares.weight)))
                .collect(),
            warm_until: split.warm_until().map(|until| until.0),
        }
    }
}

/// Traffic of a rollout. The metrics change without a new revision of the rollout.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RolloutTrafficView {
    /// The shares of the two releases.
    #[serde(flatten)]
    pub split: SplitView,
    /// Requests to the new release in the running bake. Null between bakes and in lists.
    pub new: Option<ArmView>,
    /// Requests to the old release, for comparison. At a share of 100, these are from its last
    /// minutes before the switch.
    pub old: Option<ArmView>,
}

/// Metrics of the requests that one release received.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ArmView {
    /// Id of the release.
    pub release: String,
    /// Number of requests.
    pub requests: u64,
    /// Number of requests that failed, such as with a 5xx, a gRPC error, a broken body or a hang.
    pub errors: u64,
    /// Median latency; null if no request was answered.
    pub p50_ms: Option<f64>,
    /// Latency that 99% of the requests did not exceed.
    pub p99_ms: Option<f64>,
}

impl ArmView {
    /// The metrics of the new release and of the old one, in that order.
    pub fn both(assessment: &Assessment, compared: &Compared) -> (Self, Self) {
        (Self::of(&compared.new, assessment.new), Self::of(&compared.old, assessment.old))
    }

    fn of(release: &str, Figures { requests, errors, p50_us, p99_us }: Figures) -> Self {
        Self {
            release: release.to_owned(),
            requests,
            errors,
            p50_ms: p50_us.map(millis),
            p99_ms: p99_us.map(millis),
        }
    }
}

/// Finding of the judge. The prefix `suspect-` means that the difference is not proven. `leaning`
/// means that more time may settle the question.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FindingView {
    MoreErrors,
    Slower,
    SuspectMoreErrors,
    SuspectSlower,
    UnusualAnswers,
    AssetsMissing,
    WorseForMainClients,
    NamesLost,
    Leaning,
    TooFewRequests,
    Fine,
}

impl From<Finding> for FindingView {
    fn from(finding: Finding) -> Self {
        match finding {
            Finding::Worse(Symptom::Errors | Symptom::SharedErrors | Symptom::IgnoredErrors) => {
                Self::MoreErrors
            }
            Finding::Worse(Symptom::Latency) => Self::Slower,
            Finding::Suspect(Symptom::Errors | Symptom::SharedErrors | Symptom::IgnoredErrors) => {
                Self::SuspectMoreErrors
            }
            Finding::Suspect(Symptom::Latency) => Self::SuspectSlower,
            Finding::Worse(Symptom::Unusual) | Finding::Suspect(Symptom::Unusual) => {
                Self::UnusualAnswers
            }
            Finding::Worse(Symptom::Assets) | Finding::Suspect(Symptom::Assets) => {
                Self::AssetsMissing
            }
            Finding::Worse(Symptom::MainClients) | Finding::Suspect(Symptom::MainClients) => {
                Self::WorseForMainClients
            }
            Finding::Worse(Symptom::LostNames) | Finding::Suspect(Symptom::LostNames) => {
                Self::NamesLost
            }
            // These symptoms only warn.
            Finding::Worse(Symptom::RouteUse | Symptom::WarmUp)
            | Finding::Suspect(Symptom::RouteUse | Symptom::WarmUp) => Self::Fine,
            Finding::Leaning => Self::Leaning,
            Finding::TooFewRequests => Self::TooFewRequests,
            Finding::Fine => Self::Fine,
        }
    }
}

/// The judge's finding about one service in one bake.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct JudgmentView {
    /// Name of the service.
    pub service: String,
    /// Region whose gateways took the measurements, if the rollout changes one region at a time.
    pub region: Option<String>,
    /// The new release's share of the measured traffic, in percent.
    pub share: f64,
    /// Finding of the judge.
    #[schema(value_type = FindingView)]
    pub finding: Open<FindingView>,
    /// What the judge holds against the new release, the most severe first.
    #[serde(default)]
    #[schema(required = true)]
    pub concerns: Vec<ConcernView>,
    /// Up to 12 routes: those with a concern or with failures, and then the busiest ones.
    #[serde(default)]
    #[schema(required = true)]
    pub routes: Vec<RouteTrafficView>,
}

impl JudgmentView {
    fn of(evidence: &TrafficEvidence, compared: &Compared) -> Self {
        Self {
            service: evidence.service.to_string(),
            region: evidence.region.clone(),
            share: percent(evidence.weight),
            finding: Open::Known(evidence.assessment.finding.into()),
            concerns: ConcernView::all(evidence, compared),
            routes: RouteTrafficView::all(evidence, compared),
        }
    }
}

/// The judge's finding from users' requests, with the metrics behind it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TrafficEvidenceView {
    /// The finding.
    #[serde(flatten)]
    pub judgment: JudgmentView,
    /// Requests of the new release.
    pub new: ArmView,
    /// Requests to the old release. At a share of 100, these are from its last minutes before the
    /// switch.
    pub old: ArmView,
}

impl TrafficEvidenceView {
    /// The evidence about the releases `compared`.
    pub fn of(evidence: &TrafficEvidence, compared: &Compared) -> Self {
        let (new, old) = ArmView::both(&evidence.assessment, compared);
        Self { judgment: JudgmentView::of(evidence, compared), new, old }
    }
}

/// Requests of a deployment in the last minute, at all gateways.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RecentTrafficView {
    /// Number of requests.
    pub requests: u64,
    /// Number of requests that failed, such as with a 5xx, a gRPC error, a broken body or a hang.
    pub errors: u64,
    /// Number of requests that got a 4xx, a redirect, an empty 200, or a WebSocket that closed at
    /// once.
    #[serde(default)]
    pub unusual: u64,
    /// Whether so many requests were unusual that `errors` alone would mislead.
    #[serde(default)]
    pub often_unusual: bool,
    /// Latency that 99% of the requests did not exceed; null if none was answered.
    pub p99_ms: Option<f64>,
}

impl RecentTrafficView {
    /// The recent traffic of the releases that `deployment` serves now. `None` if they had none.
    pub fn of(deployment: &Deployment, recent: &RecentTotals) -> Option<Self> {
        let totals = recent.of_serving_releases(deployment).unweighted();
        let Figures { requests, errors, p99_us, .. } = totals.figures();
        let unusual = totals.unusual.min(requests);
        let often_unusual = unusual >= requests.div_ceil(4);
        (requests > 0).then(|| Self {
            requests,
            errors,
            unusual,
            often_unusual,
            p99_ms: p99_us.map(millis),
        })
    }
}

/// Kind of a gate. `convergence`, `check` and `bake` are each the main gate of a step. The other
/// kinds run concurrently during a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum GateKind {
    Convergence,
    Check,
    Bake,
    Analysis,
    Http,
    Prometheus,
    /// The `before` task succeeds.
    Before,
    /// The `after` task succeeds.
    After,
    /// The command of a gate succeeds.
    Command,
    /// In a switch: all targets have fetched the release.
    Fetch,
    /// In a switch: the old release's workers and scheduled jobs have stopped.
    StopWorkers,
    /// In a switch: the old release has stopped, and gateways hold its requests.
    Hold,
}

impl From<Gate> for GateKind {
    fn from(gate: Gate) -> Self {
        match gate {
            Gate::Fetch => Self::Fetch,
            Gate::StopWorkers => Self::StopWorkers,
            Gate::Hold => Self::Hold,
            Gate::Convergence => Self::Convergence,
            Gate::Check => Self::Check,
            Gate::Bake => Self::Bake,
            Gate::Analysis => Self::Analysis,
            Gate::Before => Self::Before,
            Gate::After => Self::After,
            Gate::Command(_) => Self::Command,
            Gate::Http(_) => Self::Http,
            Gate::Prometheus(_) => Self::Prometheus,
        }
    }
}

/// Step of a wave.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StepView {
    /// Main gate of the step.
    #[schema(value_type = GateKind)]
    pub gate: Open<GateKind>,
    /// Gates that run concurrently during the step.
    #[schema(value_type = Vec<GateKind>)]
    pub checks: Vec<Open<GateKind>>,
    /// The new release's share of the region's traffic, in percent; null where traffic is not
    /// split.
    pub share: Option<f64>,
}

impl StepView {
    /// The steps of a wave of a rollout with these settings.
    pub fn all(steps: &[Step], settings: &Settings) -> Vec<Self> {
        let of = |step: &Step| Self {
            gate: Open::Known(step.gate.into()),
            checks: step.checks.iter().copied().map(|gate| Open::Known(gate.into())).collect(),
            share: settings.unsplit.is_none().then(|| percent(step.weight)),
        };
        steps.iter().map(of).collect()
    }
}

/// Request header that sends a request to a rollout's new release, regardless of that release's
/// share of the traffic.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PreviewView {
    /// Name of the header.
    pub header: String,
    /// Value of the header, valid until the rollout ends or starts to roll back.
    pub token: String,
}

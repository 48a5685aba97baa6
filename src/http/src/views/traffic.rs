//! The API's views of traffic: its split between two releases, and what gateways measured. Never shows the secret of a split.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;

use super::judgment::{Compared, millis};
use swell_analysis::{Figures, Finding, Symptom, Weight};
use swell_model::{
    rollout::{Deployment, Settings, Split, SplitPhase, TrafficEvidence, plan::Step},
    routing::traffic::RecentTotals,
};

fn percent(weight: Weight) -> f64 {
    f64::from(weight.min(Weight::ALL).0) / 10_000.0
}

/// Division of a deployment's traffic between two releases.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct SplitView {
    /// Id of the rollout that made the split.
    pub rollout: String,
    /// Release that this rollout deploys.
    pub new_release: String,
    /// Release that was stable when this rollout began.
    pub old_release: String,
    /// The new release's share of the traffic, in percent.
    pub share: f64,
    /// `trial` while the rollout runs, `complete` while the old release is kept warm, `withdrawn` once the old release has all traffic
    /// again.
    pub phase: String,
    /// The new release's share in each region, in percent. Empty unless regions are changed one by one.
    pub regions: BTreeMap<String, f64>,
    /// Time at which the old release is stopped; null unless it is kept warm.
    pub warm_until: Option<u64>,
}

impl SplitView {
    /// The split without its secret.
    pub fn of(split: &Split) -> Self {
        let regions = split.trial().into_iter().flat_map(|trial| &trial.regions);
        let phase = match split.phase {
            SplitPhase::Trial(_) => "trial",
            SplitPhase::Complete { .. } => "complete",
            SplitPhase::Withdrawn => "withdrawn",
        };
        Self {
            rollout: split.rollout.to_string(),
            new_release: split.new.to_string(),
            old_release: split.old.to_string(),
            share: percent(split.weight()),
            phase: phase.to_owned(),
            regions: regions.map(|(region, shares)| (region.clone(), percent(shares.weight))).collect(),
            warm_until: split.warm_until().map(|until| until.0),
        }
    }
}

/// Traffic of a rollout. Its figures change without a new revision of the rollout.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct RolloutTrafficView {
    /// The shares of the two releases.
    #[serde(flatten)]
    pub split: SplitView,
    /// Requests of the new release in the present bake; null between bakes and in lists.
    pub new: Option<ArmView>,
    /// Requests of the old release that they are compared with: at a share of 100, those of its last minutes before the switch.
    pub old: Option<ArmView>,
}

/// Requests that one release got.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct ArmView {
    /// Id of the release.
    pub release: String,
    /// Number of requests.
    pub requests: u64,
    /// Number of those that got a status from 500 to 599, or no answer.
    pub errors: u64,
    /// Median latency; null if no request was answered.
    pub p50_ms: Option<f64>,
    /// Latency that 99% of the requests did not exceed.
    pub p99_ms: Option<f64>,
}

impl ArmView {
    /// The new release and the old one.
    pub fn both(evidence: &TrafficEvidence, compared: &Compared) -> (Self, Self) {
        let of = |release: &String, Figures { requests, errors, p50_us, p99_us }| Self {
            release: release.clone(),
            requests,
            errors,
            p50_ms: p50_us.map(millis),
            p99_ms: p99_us.map(millis),
        };
        (of(&compared.new, evidence.assessment.new), of(&compared.old, evidence.assessment.old))
    }
}

/// What the judge found in users' requests.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct TrafficEvidenceView {
    /// Name of the service.
    pub service: String,
    /// Region whose gateways measured it, if regions are changed one by one.
    pub region: Option<String>,
    /// The new release's share of the traffic there, in percent.
    pub share: f64,
    /// `more-errors` or `slower`; the same after `suspect-` where that is not proven; `too-few-requests`, `leaning` or `fine`.
    pub finding: String,
    /// Requests of the new release.
    pub new: ArmView,
    /// Requests of the old release: at a share of 100, those of its last minutes before the switch.
    pub old: ArmView,
    /// Digest of the figures over time, for `/v1/blobs/{digest}`.
    pub series: Option<String>,
}

impl TrafficEvidenceView {
    /// The evidence about the releases `compared`.
    pub fn of(evidence: &TrafficEvidence, compared: &Compared) -> Self {
        let (new, old) = ArmView::both(evidence, compared);
        let finding = match evidence.assessment.finding {
            Finding::Worse(Symptom::Errors) => "more-errors",
            Finding::Worse(Symptom::Latency) => "slower",
            Finding::Suspect(Symptom::Errors) => "suspect-more-errors",
            Finding::Suspect(Symptom::Latency) => "suspect-slower",
            Finding::Leaning => "leaning",
            Finding::TooFewRequests => "too-few-requests",
            Finding::Fine => "fine",
        };
        Self {
            service: evidence.service.to_string(),
            region: evidence.region.clone(),
            share: percent(evidence.weight),
            finding: finding.to_owned(),
            new,
            old,
            series: evidence.series.map(|digest| digest.to_string()),
        }
    }
}

/// Requests of a deployment in the last minute, at all gateways.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct RecentTrafficView {
    /// Number of requests.
    pub requests: u64,
    /// Number of those that got a status from 500 to 599, or no answer.
    pub errors: u64,
    /// Latency that 99% of the requests did not exceed; null if none was answered.
    pub p99_ms: Option<f64>,
}

impl RecentTrafficView {
    /// None if `deployment` had no request.
    pub fn of(deployment: &Deployment, recent: &RecentTotals) -> Option<Self> {
        let Figures { requests, errors, p99_us, .. } = recent.of(deployment).figures();
        (requests > 0).then(|| Self { requests, errors, p99_ms: p99_us.map(millis) })
    }
}

/// Step of a wave.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct StepView {
    /// Gate that leads the step: `convergence`, `check` or `bake`.
    pub gate: String,
    /// Gates that run side by side during the step: `analysis`, `http` or `prometheus`.
    pub checks: Vec<String>,
    /// The new release's share of the region's traffic, in percent; null where traffic is not split.
    pub share: Option<f64>,
}

impl StepView {
    /// The steps of a wave of a rollout with these settings.
    pub fn all(steps: &[Step], settings: &Settings) -> Vec<Self> {
        let of = |step: &Step| Self {
            gate: step.gate.name().to_owned(),
            checks: step.checks.iter().map(|check| check.name().to_owned()).collect(),
            share: settings.unsplit.is_none().then(|| percent(step.weight)),
        };
        steps.iter().map(of).collect()
    }
}

//! The API's view of a rollout's bakes over time, for charts.

use serde::{Deserialize, Serialize};
use swell_analysis::Limits;
use swell_records::rollout::{RolloutHead, TrafficEvidence, Verdict};
use swell_wire::routing::traffic::SeriesPoint;
use utoipa::ToSchema;

use super::{
    ArmView, JudgmentView,
    judgment::{Compared, millis},
};
use crate::open::Open;

/// The judge's measurements during a rollout.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AnalysisView {
    /// The last 20 bakes that were judged by traffic, oldest first. If a bake is running, it is the
    /// last item.
    pub rounds: Vec<RoundView>,
}

/// One bake, for the service with the most significant result.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RoundView {
    /// Number of the wave, from 1.
    pub wave: u32,
    /// Number of the step within the wave, from 1.
    pub step: u32,
    /// The verdict; null while the bake runs.
    #[schema(value_type = Option<Verdict>)]
    pub verdict: Option<Open<Verdict>>,
    /// The last finding of the judge.
    #[serde(flatten)]
    pub judgment: JudgmentView,
    /// Up to about 180 readings, oldest first. Readings from before a change of leader are missing.
    pub points: Vec<PointView>,
}

/// One reading of a bake. Its counts are cumulative from the start of the bake.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PointView {
    /// Time since the start of the bake.
    pub watched_ms: u64,
    /// Requests of the new release.
    pub new: ArmView,
    /// Requests of the old release.
    pub old: ArmView,
    /// Error rate above which the new release counts as worse, in percent. Null until the old
    /// release has had a request.
    pub error_limit: Option<f64>,
    /// The 99th-percentile latency above which the new release counts as slower.
    pub p99_limit_ms: Option<f64>,
    /// Progress of the strongest sequential test, in percent, up to 200. At 100 the release fails.
    pub evidence: f64,
}

impl RoundView {
    /// The view of the bake at `(wave, step)`, both counted from 0. `last` is its latest
    /// measurement. `earlier` has the readings before that, and may include `last`.
    pub fn new(
        rollout: &RolloutHead,
        wave: u32,
        step: u32,
        verdict: Option<Verdict>,
        earlier: &[SeriesPoint],
        last: &TrafficEvidence,
    ) -> Self {
        let compared = Compared::of(rollout);
        let limits = rollout.settings.analysis.limits();
        let end = SeriesPoint { watched_ms: last.watched.0, assessment: last.assessment };
        let points = earlier.iter().filter(|point| point.watched_ms < end.watched_ms).chain([&end]);
        Self {
            wave: wave + 1,
            step: step + 1,
            verdict: verdict.map(Open::Known),
            judgment: JudgmentView::of(last, &compared),
            points: points.map(|point| PointView::of(point, &compared, limits)).collect(),
        }
    }
}

impl PointView {
    fn of(
        SeriesPoint { watched_ms, assessment }: &SeriesPoint,
        compared: &Compared,
        limits: Limits,
    ) -> Self {
        let (new, old) = ArmView::both(assessment, compared);
        Self {
            watched_ms: *watched_ms,
            error_limit: (old.requests > 0).then(|| {
                100.0 * limits.error_share_max(old.errors as f64 / old.requests as f64).min(1.0)
            }),
            p99_limit_ms: assessment
                .old
                .p99_us
                .map(|old_us| millis(limits.slow_us(old_us as f64) as u64)),
            evidence: f64::from(assessment.evidence) / 10.0,
            new,
            old,
        }
    }
}

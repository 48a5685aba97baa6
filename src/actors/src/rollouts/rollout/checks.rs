//! Takes the readings for the checks of a rollout's current step: the gateways' measurements, and
//! the results of HTTP and Prometheus gates. `rules::rollout::checks` interprets them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::gates::GateTasks;
use crate::{fleet::sessions::series::BakeSeries, reconcile::leader_context::LeaderContext};
use swell_analysis::TIMELINE_SECONDS;
use swell_artifacts::store::stream_of;
use swell_records::{
    failing_requests::LastMinute,
    fleet::RegisteredGateway,
    rollout::{
        Deployment, Evidence, Purpose, RolloutAction, RolloutHead, TrafficEvidence, deployment_key,
    },
    tables::{ReadTables as _, Scan, TablesError},
};
use swell_rules::network::service_names::callees;
use swell_rules::rollout::{
    Stage,
    checks::{GatewaySilence, Readings, TrafficReading, assess, next_check, verdicts_of},
    processes::Requests,
};
use swell_values::{digest::Digest, ids::ServiceName, units::Millis};
use swell_wire::{
    interfaces::SessionSink as _,
    routing::traffic::{SeriesPoint, TrialKey},
};

/// Interval between readings. It is half the interval between a gateway's reports, so that no
/// report waits long.
pub(super) const READ_EVERY: Duration = Duration::from_millis(500);

/// The most points of a series, which is enough for a chart.
const POINTS_MAX: u64 = 180;

/// The requests of the last minute to the deployment of `rollout`. None while a gateway is away,
/// since a busy site would look idle, and for a rollback, which must not wait for other servers.
pub(super) async fn recent_requests(
    context: &LeaderContext,
    rollout: &RolloutHead,
) -> Result<Option<LastMinute>, TablesError> {
    let connected = context.sessions.connected_gateways();
    let mut is_complete = true;
    context.node.view().for_each(Scan::all(), |gateway: RegisteredGateway| {
        is_complete &= gateway.is_lost || connected.contains(&gateway.id);
    })?;
    if !is_complete || rollout.purpose == Purpose::Rollback {
        return Ok(None);
    }

    let called = callees(&context.node.view(), &rollout.release, &rollout.environment)?;
    let only = called.is_empty().then(|| rollout.pipeline.clone());
    let recent = context.sessions.recent_traffic(only).await;
    let deployment = Deployment::load(&context.node.view(), &rollout.deployment_id())?;
    let callees = recent.timeline_of(&called).last(TIMELINE_SECONDS).into();
    Ok(Some(LastMinute { callees, ..recent.last_minute(&deployment) }))
}

/// The readings of one stage of a rollout. Dropping it ends the requests of its gates.
pub(super) struct Checks {
    pub stage: Stage,
    /// The latest count of requests for each service. It stays while gateways reconnect.
    pub requests: BTreeMap<ServiceName, Requests>,
    /// What the gateways reported last.
    pub traffic: Option<TrafficReading>,
    gates: GateTasks,
    silence: GatewaySilence,
    series: BakeSeries,
    read_at: Option<Millis>,
}

impl Checks {
    /// Starts the gates of the present step of `rollout`, which has been watched for `elapsed`.
    pub fn start(
        context: &LeaderContext,
        rollout: &RolloutHead,
        elapsed: Millis,
    ) -> Result<Self, TablesError> {
        let gates = GateTasks::start(context, rollout, elapsed)?;
        Ok(Self {
            stage: Stage::of(rollout),
            requests: BTreeMap::new(),
            traffic: None,
            gates,
            silence: GatewaySilence::default(),
            series: context.sessions.begin_series(rollout.id),
            read_at: None,
        })
    }

    /// Takes the readings, unless that was just done, and returns the resulting action. `now` is
    /// from a monotonic clock.
    pub async fn next(
        &mut self,
        context: &LeaderContext,
        rollout: &RolloutHead,
        elapsed: Millis,
        now: Millis,
    ) -> Result<Option<RolloutAction>, TablesError> {
        if self
            .read_at
            .is_some_and(|at| Millis(now.0.saturating_sub(at.0)).as_duration() < READ_EVERY / 2)
        {
            return Ok(None);
        }

        self.gates.retain(&rollout.pending);
        let readings = Readings {
            traffic: self.read_traffic(context, rollout, now).await?,
            gates: self.gates.readings(),
        };
        let mut action = next_check(&context.node.view(), rollout, elapsed, &readings)?;
        self.traffic = readings.traffic;
        self.read_at = action.is_none().then_some(now);
        if let Some(RolloutAction::RecordVerdict {
            evidence: Evidence::Traffic(evidence), ..
        }) = &mut action
        {
            evidence.series = self.store_series(context, evidence);
        }
        Ok(action)
    }

    async fn read_traffic(
        &mut self,
        context: &LeaderContext,
        rollout: &RolloutHead,
        now: Millis,
    ) -> Result<Option<TrafficReading>, TablesError> {
        let deployment: Option<Deployment> =
            context.node.view().get(&deployment_key(&rollout.environment, &rollout.pipeline))?;
        let Some((key, split)) =
            deployment.and_then(|deployment| TrialKey::of(&deployment).zip(deployment.split))
        else {
            return Ok(None);
        };
        let traffic = context.sessions.trial_traffic(key.clone()).await;
        let verdicts = verdicts_of(&context.node.view(), rollout.id)?;
        self.requests.extend(Requests::by_service(&traffic));

        // Points are one second apart at first, because a bad release fails early.
        let spacing_ms = (traffic.watched.0 / POINTS_MAX).max(1000);
        for TrafficEvidence { service, region, assessment, watched, .. } in
            assess(&verdicts, rollout, &split, &traffic)
        {
            let mut series = self.series.points();
            let points = series.entry((service, region)).or_default();
            if points.len() as u64 >= POINTS_MAX {
                // Thin the series by keeping every second point.
                let mut places = 0..;
                points.retain(|_| places.next().is_some_and(|place| place % 2 == 0));
            }
            if points
                .last()
                .is_none_or(|last| watched.0 >= last.watched_ms.saturating_add(spacing_ms * 9 / 10))
            {
                points.push(SeriesPoint { watched_ms: watched.0, assessment });
            }
        }
        self.silence.reading(&context.node.view(), &split, key, traffic, now).map(Some)
    }

    /// Returns the digest of the series that led to `evidence`. The series is stored in the
    /// background, so that a rollback does not wait for a disk.
    fn store_series(&self, context: &LeaderContext, evidence: &TrafficEvidence) -> Option<Digest> {
        let series = self.series.points();
        let points = series.get(&(evidence.service.clone(), evidence.region.clone()))?;
        let last = SeriesPoint { watched_ms: evidence.watched.0, assessment: evidence.assessment };
        let earlier = points.iter().filter(|point| point.watched_ms < last.watched_ms);
        let json = serde_json::to_vec(&Vec::from_iter(earlier.chain([&last]))).ok()?;
        let digest = Digest::of(&json);
        let content = Arc::clone(&context.content);
        tokio::spawn(async move {
            if let Err(error) = content.put_unsynced(stream_of(json)).await {
                tracing::warn!(%error, "failed to store the series of a verdict");
            }
        });
        Some(digest)
    }
}

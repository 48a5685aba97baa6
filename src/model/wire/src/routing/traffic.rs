//! The measurements that gateways take of users' requests, and how servers add them up. Every
//! report is cumulative, so a lost or repeated report does no harm and a new leader needs no
//! history.

use std::collections::{BTreeMap, BTreeSet};

use super::measurement::AssetCounts;
use serde::{Deserialize, Serialize};
use swell_analysis::{Assessment, Concern, Report, Timeline, Totals};
use swell_records::{
    failing_requests::LastMinute,
    rollout::{BlownFuse, Deployment},
};
use swell_values::{
    ids::{
        DeploymentId, EnvironmentName, GatewayId, PipelineName, ReleaseId, RolloutId, ServiceName,
    },
    service::ServiceKey,
    units::Millis,
};

/// Time between two [`TrialReport`]s of a gateway.
pub const TRIALS_EVERY: Millis = Millis::from_secs(1);

/// Time between two messages with [`RecentTraffic`].
pub const RECENT_EVERY: Millis = Millis::from_secs(2);

/// The time that [`RecentTraffic`] covers.
pub const RECENT_WINDOW: Millis = Millis::from_secs(60);

/// What one gateway has measured of one service whose split is on trial. It is sent also when there
/// was no request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialReport {
    pub service: ServiceKey,
    /// [`Split::rollout`](crate::rollout::Split::rollout) of the split in force.
    pub rollout: RolloutId,
    /// [`Split::rounds`](crate::rollout::Split::rounds) of the split in force.
    pub round: u32,
    /// [`GatewayShares::region`](crate::rollout::GatewayShares::region) of the gateway.
    pub region: Option<String>,
    /// Time since the gateway applied the weight of this bake. Zero if the gateway is not measuring
    /// for a round.
    pub watched: Millis,
    /// Whether the gateway has taken all traffic from the new release.
    pub is_fuse_blown: bool,
    /// Empty if the gateway is not measuring for a round.
    pub report: Report,
    /// The requests for assets since the trial began at this gateway.
    #[serde(default, skip_serializing_if = "TrialAssets::is_empty")]
    pub assets: TrialAssets,
}

/// The requests for assets that the two releases of a split have received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TrialAssets {
    pub old: AssetCounts,
    pub new: AssetCounts,
}

impl TrialAssets {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn merge(&mut self, other: Self) {
        self.old.merge(other.old);
        self.new.merge(other.new);
    }
}

/// The requests of one release of a service at one gateway, within [`RECENT_WINDOW`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentTraffic {
    pub service: ServiceKey,
    /// `None` for the requests that the gateway refused, because the service had no instance.
    pub release: Option<ReleaseId>,
    pub totals: Totals,
    /// The same requests by time. Gateways of version 0.2.0 send none.
    #[serde(default, skip_serializing_if = "Timeline::is_empty")]
    pub timeline: Timeline,
    /// Whether many addresses have lately been served several pages, and not only a monitor.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_users: bool,
    /// Whether this release has served the pages that lately failed, here or on another release.
    /// None without such failures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serves_what_failed: Option<bool>,
}

/// The requests of one release at several gateways, within [`RECENT_WINDOW`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReleaseTraffic {
    pub totals: Totals,
    pub timeline: Timeline,
    /// See [`RecentTraffic::has_users`].
    pub has_users: bool,
    /// See [`RecentTraffic::serves_what_failed`]. True if any gateway says so of any service.
    pub serves_what_failed: Option<bool>,
}

impl ReleaseTraffic {
    fn add(&mut self, other: &Self) {
        self.totals.add(&other.totals);
        self.timeline.add(&other.timeline);
        self.has_users |= other.has_users;
        self.serves_what_failed = self.serves_what_failed.max(other.serves_what_failed);
    }
}

/// Identifies the reports of one round.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialKey {
    pub pipeline: PipelineName,
    pub environment: EnvironmentName,
    pub rollout: RolloutId,
    pub round: u32,
}

impl TrialKey {
    /// The current round of `deployment`. None unless its split is on trial.
    pub fn of(deployment: &Deployment) -> Option<Self> {
        let split = deployment.split.as_ref().filter(|split| split.trial().is_some())?;
        let pipeline = deployment.pipeline.clone();
        let environment = deployment.environment.clone();
        Some(Self { pipeline, environment, rollout: split.rollout, round: split.rounds })
    }
}

/// Identifies the assessments of a rollout's current bake, for one service at the gateways of one
/// region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesKey {
    pub rollout: RolloutId,
    pub service: ServiceName,
    pub region: Option<String>,
}

/// An assessment during a bake. Its figures count from the start of the bake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesPoint {
    pub watched_ms: u64,
    pub assessment: Assessment,
}

/// The fresh reports of several gateways on one round, added up.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TrialTraffic {
    /// By service and [`TrialReport::region`].
    pub reports: BTreeMap<(ServiceName, Option<String>), Report>,
    /// The requests for assets, by service.
    #[serde(default)]
    pub assets: BTreeMap<ServiceName, TrialAssets>,
    /// The gateways that have reported on this round.
    pub gateways: BTreeSet<GatewayId>,
    /// The longest [`TrialReport::watched`].
    pub watched: Millis,
    /// A fuse that has blown, in this round or an earlier one.
    pub fuse: Option<BlownFuse>,
}

impl TrialTraffic {
    /// Adds a report of the gateway `id`, if it is about the round `key`.
    pub fn add(&mut self, key: &TrialKey, id: &GatewayId, name: &str, trial: &TrialReport) {
        let ServiceKey { pipeline, environment, service } = &trial.service;
        if (pipeline, environment, trial.rollout) != (&key.pipeline, &key.environment, key.rollout)
        {
            return;
        }
        if trial.is_fuse_blown {
            self.fuse = Some(BlownFuse {
                gateway: name.to_owned(),
                service: service.clone(),
                failures: Some(Box::new(Concern::of_failures(&trial.report))),
            });
        }

        if trial.round == key.round {
            self.reports
                .entry((service.clone(), trial.region.clone()))
                .or_default()
                .merge(&trial.report);
            self.assets.entry(service.clone()).or_default().merge(trial.assets);
            self.gateways.insert(id.clone());
            self.watched = self.watched.max(trial.watched);
        }
    }

    /// Adds what the gateways of another server have reported.
    pub fn merge(&mut self, other: Self) {
        for (group, report) in other.reports {
            self.reports.entry(group).or_default().merge(&report);
        }
        for (service, assets) in other.assets {
            self.assets.entry(service).or_default().merge(assets);
        }
        self.gateways.extend(other.gateways);
        self.watched = self.watched.max(other.watched);
        self.fuse = self.fuse.take().or(other.fuse);
    }
}

/// The requests within [`RECENT_WINDOW`] at several gateways, by environment and release.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RecentTotals(
    BTreeMap<(PipelineName, EnvironmentName), BTreeMap<Option<ReleaseId>, ReleaseTraffic>>,
);

impl RecentTotals {
    /// Adds the requests of one service at one gateway.
    pub fn add(&mut self, recent: &RecentTraffic) {
        let releases = self
            .0
            .entry((recent.service.pipeline.clone(), recent.service.environment.clone()))
            .or_default();
        let RecentTraffic { totals, mut timeline, has_users, serves_what_failed, .. } =
            recent.clone();
        if timeline.is_empty() {
            timeline = Timeline::undated((&totals).into());
        }
        let traffic = ReleaseTraffic { totals, timeline, has_users, serves_what_failed };
        releases.entry(recent.release.clone()).or_default().add(&traffic);
    }

    /// Adds what the gateways of another server have reported.
    pub fn merge(&mut self, other: Self) {
        for (deployment, releases) in other.0 {
            let known = self.0.entry(deployment).or_default();
            for (release, traffic) in releases {
                known.entry(release).or_default().add(&traffic);
            }
        }
    }

    /// The deployments that had requests.
    pub fn deployments(&self) -> impl Iterator<Item = &(PipelineName, EnvironmentName)> {
        self.0.keys()
    }

    /// The requests of `deployment`.
    pub fn of(&self, deployment: &Deployment) -> Totals {
        let mut sum = Totals::default();
        for (_, totals) in self.by_release(deployment) {
            sum.add(totals);
        }
        sum
    }

    /// What a deploy needs to know of the requests of `deployment`, without its callees.
    pub fn last_minute(&self, deployment: &Deployment) -> LastMinute {
        LastMinute {
            requests: self.of(deployment).figures().requests,
            serving: self.of_serving_releases(deployment).figures().into(),
            callees: Default::default(),
        }
    }

    /// The requests of each release of a deployment. Those that found no instance have no release.
    pub fn releases_of(
        &self,
        id: &DeploymentId,
    ) -> impl Iterator<Item = (Option<&ReleaseId>, &ReleaseTraffic)> + use<'_> {
        let releases = self.0.get(&(id.pipeline.clone(), id.environment.clone()));
        releases.into_iter().flatten().map(|(release, traffic)| (release.as_ref(), traffic))
    }

    /// The requests of several deployments together.
    pub fn timeline_of(&self, deployments: &[DeploymentId]) -> Timeline {
        let mut sum = Timeline::default();
        for (_, traffic) in deployments.iter().flat_map(|id| self.releases_of(id)) {
            sum.add(&traffic.timeline);
        }
        sum
    }

    /// The requests of `deployment`, excluding releases that no longer get traffic, so that a
    /// rollback or a fix shows its effect at once.
    pub fn of_serving_releases(&self, deployment: &Deployment) -> Totals {
        let mut sum = Totals::default();
        for (_, totals) in self.by_serving_release(deployment) {
            sum.add(totals);
        }
        sum
    }

    /// The same requests by release. Those that found no instance have none.
    pub fn by_serving_release(
        &self,
        deployment: &Deployment,
    ) -> impl Iterator<Item = (Option<&ReleaseId>, &Totals)> {
        self.by_release(deployment)
            .filter(move |(release, _)| release.is_none_or(|release| deployment.may_serve(release)))
    }

    fn by_release(
        &self,
        deployment: &Deployment,
    ) -> impl Iterator<Item = (Option<&ReleaseId>, &Totals)> {
        self.releases_of(&deployment.id()).map(|(release, traffic)| (release, &traffic.totals))
    }
}

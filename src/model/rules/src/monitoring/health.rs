//! The current health of a deployment, derived from its targets' last reports and from which agents
//! are connected. Computing it reads one record for each 1,024 targets.
//!
//! Verdicts play no part: a rollout that passed every gate says nothing about the present.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    cluster::Cluster,
    condition::ConditionKind,
    failing_requests::FailingRequests,
    fleet::{
        ObservedTargets,
        chunk::{TargetChunk, chunks_of},
        connected, lost_of,
    },
    health::{HealthState, TargetHealth},
    placement::{Counts, Shortfall},
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{ReleaseId, ServiceName},
};

use crate::{
    control_plane::detachment::expected_services,
    network::routing::coverage::lacks_gateway,
    workload::placement::{AssignedInstances, AssignedService, CountChange},
    workload::reported::Reported,
};

/// Counts of the targets that report one particular release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReleaseHealth {
    pub targets: u64,
    /// Number of these targets that are reachable and healthy on the release.
    pub healthy: u64,
}

/// The instances of one service.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ServiceHealth {
    /// The number of instances that the service should have; at least one.
    pub wanted: u64,
    /// The number of those that have a target.
    pub placed: u64,
    pub serving: u64,
    /// Instances on unreachable targets. A bound instance on a lost target counts as down instead.
    pub unknown: u64,
    /// Instances that do not serve yet, on targets where nothing fails.
    pub starting: u64,
    pub shortfall: Option<Shortfall>,
    /// The targets that should run it now.
    pub targets: RoaringBitmap,
    pub has_data: bool,
    /// Whether a person has set the number of instances.
    pub is_scaled: bool,
    /// Set while a rollout changes the number of instances.
    pub count_change: Option<CountChange>,
}

impl ServiceHealth {
    /// Whether instances are missing that are not about to serve.
    pub fn is_short(&self) -> bool {
        self.serving + self.starting < self.wanted
    }

    /// Whether no instance serves, might serve, or is about to.
    pub fn is_down(&self) -> bool {
        self.serving + self.starting + self.unknown == 0
    }
}

/// Health of the targets that should run a pipeline in an environment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DeploymentHealth {
    targets: BTreeMap<TargetHealth, RoaringBitmap>,
    /// Whether gateways route to targets that a restored cluster does not know.
    has_strangers: bool,
    /// Number of reachable targets on which every service responds. This includes targets where the
    /// new release fails and the previous release still serves.
    pub serving: u64,
    /// Number of times that the current instances were restarted after their processes exited.
    pub restarts: u64,
    pub releases: BTreeMap<ReleaseId, ReleaseHealth>,
    pub services: BTreeMap<ServiceName, ServiceHealth>,
    /// Set while too many of the users' requests fail.
    pub failing: Option<FailingRequests>,
    /// Whether a service has gateways, of which none is connected.
    pub lacks_gateway: bool,
    /// The reachable targets on which warnings of instances raise each condition.
    pub warned: BTreeMap<ConditionKind, RoaringBitmap>,
}

/// Those of the `connected` targets whose agents answer. Nothing is known about the others.
pub fn answering<T: ReadTables>(
    tables: &T,
    connected: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    Ok(connected - Cluster::load(tables)?.silent_targets)
}

impl DeploymentHealth {
    /// The health that people are told of, in which a silent target is unreachable.
    pub fn as_shown<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
    ) -> Result<Self, TablesError> {
        Self::of(tables, deployment, &answering(tables, &connected(tables)?)?)
    }

    /// Reads the health of `deployment`. `connected` holds all targets whose agents are connected.
    pub fn of<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
        connected: &RoaringBitmap,
    ) -> Result<Self, TablesError> {
        let assigned = AssignedInstances::of(tables, deployment)?;
        let away = &assigned.targets - connected;
        let reachable = &assigned.targets & connected;

        let mut health = Self {
            failing: deployment.current_failing(),
            has_strangers: deployment
                .detached
                .as_ref()
                .is_some_and(|detached| !detached.strangers.is_empty()),
            lacks_gateway: lacks_gateway(tables, deployment)?,
            ..Self::default()
        };
        let mut reported = Reported::default();
        for (chunk, targets) in chunks_of(&assigned.targets) {
            let observed = ObservedTargets::load(tables, chunk, &deployment.id())?;
            health.add(&observed, targets, targets - TargetChunk::of(&away, chunk));
            reported.add(&observed, &reachable);
        }

        for (name, service) in assigned.services {
            let mut of_service =
                health.of_service(tables, service, &reported.service(&name).serving)?;
            if deployment.stable.is_none() && of_service.shortfall.is_none() {
                // A later wave of the first deploy starts the rest.
                of_service.starting += of_service.wanted - of_service.placed;
            }
            health.services.insert(name, of_service);
        }
        for name in expected_services(tables, deployment)? {
            health
                .services
                .entry(name)
                .or_insert(ServiceHealth { wanted: 1, ..Default::default() });
        }
        Ok(health)
    }

    /// Counts the instances of a service. `serving` has those that reachable targets report.
    fn of_service<T: ReadTables>(
        &self,
        tables: &T,
        service: AssignedService,
        serving: &Counts,
    ) -> Result<ServiceHealth, TablesError> {
        let away = self.targets(TargetHealth::Unreachable);
        let mut unknown = service.placed.within(&away);
        if service.has_data {
            unknown = unknown.outside(&lost_of(tables, &unknown.targets())?);
        }
        let sound = service.placed.outside(&(away | self.targets(TargetHealth::Unhealthy)));

        Ok(ServiceHealth {
            wanted: service.wanted(),
            placed: service.placed.total(),
            serving: service.running.intersection(serving).total().min(service.wanted()),
            unknown: unknown.total(),
            starting: sound.surplus(serving),
            targets: service.running.targets(),
            has_data: service.has_data,
            is_scaled: service.scale.is_some(),
            count_change: service.count_change,
            shortfall: service.shortfall,
        })
    }

    fn add(&mut self, observed: &ObservedTargets, targets: TargetChunk, reachable: TargetChunk) {
        for (health, targets) in TargetHealth::split(observed, targets, reachable) {
            *self.targets.entry(health).or_default() |= targets.bitmap(observed.chunk);
        }
        for (kind, warned) in &observed.warned {
            *self.warned.entry(*kind).or_default() |= (*warned & reachable).bitmap(observed.chunk);
        }
        self.serving += u64::from((reachable & observed.serving).len());
        let restarts = observed.restarts.iter().filter(|(target, _)| targets.contains(**target));
        self.restarts += restarts.map(|(_, restarts)| u64::from(*restarts)).sum::<u64>();
        for (release, reached) in observed.releases.iter() {
            let reached = *reached & targets;
            if reached.is_empty() {
                continue;
            }
            let Some(release) = release.as_ref() else { continue };
            let of_release = self.releases.entry(release.clone()).or_default();
            of_release.targets += u64::from(reached.len());
            of_release.healthy += u64::from((reached & reachable & observed.settled).len());
        }
    }

    /// The targets that have the given health.
    pub fn targets(&self, health: TargetHealth) -> RoaringBitmap {
        self.targets.get(&health).cloned().unwrap_or_default()
    }

    /// Number of targets that have the given health.
    pub fn count(&self, health: TargetHealth) -> u64 {
        self.targets.get(&health).map_or(0, RoaringBitmap::len)
    }

    /// Number of the targets that should run the pipeline.
    pub fn total(&self) -> u64 {
        self.targets.values().map(RoaringBitmap::len).sum()
    }

    /// Whether a service crashes, or too many requests fail. A target that is merely unreachable
    /// does not count.
    pub fn has_failures(&self) -> bool {
        self.count(TargetHealth::Unhealthy) > 0 || self.failing.is_some()
    }

    /// Summarizes the health of all targets as one state.
    pub fn state(&self) -> HealthState {
        let unhealthy = self.count(TargetHealth::Unhealthy);
        let unreachable = self.count(TargetHealth::Unreachable);
        let any_service = |holds: fn(&ServiceHealth) -> bool| {
            self.services.values().any(holds) && is_enforced(Check::ServicesCount)
        };
        match self.total() {
            _ if any_service(ServiceHealth::is_down) => HealthState::Down,
            _ if self.has_strangers && self.services.is_empty() => HealthState::Unknown,
            0 => HealthState::Stopped,
            total if unreachable == total => HealthState::Unknown,
            _ if unhealthy > 0
                && any_service(|service| service.serving == 0)
                && self.serving == 0 =>
            {
                HealthState::Down
            }
            _ if any_service(ServiceHealth::is_short) => HealthState::Degraded,
            _ if unhealthy + unreachable > 0 || self.failing.is_some() => HealthState::Degraded,
            // A gateway without a session may be off, or may still serve by its last routes.
            _ if self.lacks_gateway => HealthState::Unknown,
            _ if self.count(TargetHealth::Starting) > 0 => HealthState::Starting,
            _ if any_service(|service| service.starting > 0) => HealthState::Starting,
            _ => HealthState::Healthy,
        }
    }
}

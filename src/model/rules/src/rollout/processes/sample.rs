//! Chooses the few targets that are asked about their processes, however large the fleet is.

use std::collections::BTreeSet;

use swell_pipeline_file::Service;
use swell_records::{
    fleet::connected,
    release::{Release, release_key},
    rollout::{Deployment, Purpose, Rollout, RolloutHead, deployment_key},
    tables::{ReadTables, TablesError},
};
use swell_values::ids::ServiceName;
use swell_wire::processes::ProcessQuery;

/// Number of changed targets that are asked, and also of unchanged ones.
const TARGETS_PER_SIDE: usize = 8;

/// The most groups of targets with different services, of which each has a target on each side.
const GROUPS_MAX: usize = 16;

/// Whom the leader asks about the processes of a rollout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    pub query: ProcessQuery,
    pub targets: Vec<u32>,
    /// The services that the old release has.
    pub old_services: BTreeSet<ServiceName>,
    /// Those of them that nobody calls, and that look for their work themselves.
    pub workers: BTreeSet<ServiceName>,
    /// The changed targets as a percentage of the unchanged ones. None if all targets are asked.
    pub changed_percent: Option<u64>,
}

impl Sample {
    /// Takes the targets that changed first, and those that change last. None unless the rollout
    /// has started, and replaces another release.
    pub fn of<T: ReadTables>(tables: &T, head: &RolloutHead) -> Result<Option<Self>, TablesError> {
        let Some(old) = &head.stable else { return Ok(None) };
        if head.purpose != Purpose::Deploy || *old == head.release || head.started_at.is_none() {
            return Ok(None);
        }
        let deployment: Option<Deployment> =
            tables.get(&deployment_key(&head.environment, &head.pipeline))?;
        let Some(deployment) = deployment else { return Ok(None) };
        let Some(release) = tables.get::<Release>(&release_key(old))? else { return Ok(None) };

        let rollout = Rollout::with_head(tables, head.clone())?;
        let waves = &rollout.plan.waves;
        let groups = deployment.placement.groups(&(rollout.plan.targets() & connected(tables)?));
        let share = TARGETS_PER_SIDE.div_ceil(groups.len().max(1));
        let mut targets = Vec::new();
        for group in groups.iter().take(GROUPS_MAX) {
            let changed = group & &rollout.sets.changed;
            let unchanged = group - &changed;
            targets.extend(waves.iter().flat_map(|wave| &wave.targets & &changed).take(share));
            targets
                .extend(waves.iter().rev().flat_map(|wave| &wave.targets & &unchanged).take(share));
        }

        let query = ProcessQuery {
            rollout: head.id,
            deployment: head.deployment_id(),
            old: old.clone(),
            new: head.release.clone(),
        };
        let total = u64::from(rollout.plan.total);
        let changed = rollout.sets.changed.len();
        let changed_percent = changed * 100 / total.saturating_sub(changed).max(1);
        let services = &release.file.service;
        let workers = services.iter().filter(|(_, service)| is_worker(service));
        Ok(Some(Self {
            query,
            old_services: services.keys().cloned().collect(),
            workers: workers.map(|(name, _)| name.clone()).collect(),
            changed_percent: ((targets.len() as u64) < total).then_some(changed_percent),
            targets,
        }))
    }
}

/// A service with a port does what its callers ask for, and a canary gets few of them.
fn is_worker(service: &Service) -> bool {
    !service.speaks_http() && service.ports.keys().all(|port| port.as_str() == "metrics")
}

//! Chooses the few targets that are asked about their processes, however large the fleet is.

use std::collections::BTreeSet;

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
}

impl Sample {
    /// Takes the targets that changed first, and those that change last. None unless the rollout
    /// has begun to replace another release.
    pub fn of<T: ReadTables>(tables: &T, head: &RolloutHead) -> Result<Option<Self>, TablesError> {
        let Some(old) = &head.stable else { return Ok(None) };
        if head.purpose != Purpose::Deploy || *old == head.release || !head.has_tried_release() {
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
        Ok(Some(Self { query, targets, old_services: release.file.service.into_keys().collect() }))
    }
}

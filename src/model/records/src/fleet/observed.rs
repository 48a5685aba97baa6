//! Groups targets by their last reports on a deployment, in chunks. A step of a rollout then reads
//! one record for each 1,024 targets, instead of every target's observation.

use std::collections::{BTreeMap, btree_map::Entry};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::ids::{DeploymentId, EnvironmentName, PipelineName, ReleaseId, ServiceName};

use super::{
    chunk::{TargetChunk, chunk_numbers, chunk_of},
    chunk_values::ChunkValues,
    observation::{AssignedBy, InstanceState, Observation, Progress, Report},
};
use crate::{
    condition::ConditionKind,
    tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, Tables, TablesError, key},
};

/// Last reports of the targets of one chunk on one deployment. Derived from their [`Observation`]s.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ObservedTargets {
    pub chunk: u32,
    pub pipeline: PipelineName,
    pub environment: EnvironmentName,
    /// [`Report::release`] of each target. Targets that never reported have no value.
    pub releases: ChunkValues<Option<ReleaseId>>,
    /// Targets that are healthy on their reported release, or stopped if they report none.
    pub settled: TargetChunk,
    /// Targets on which every service has a healthy instance, of any release.
    pub serving: TargetChunk,
    /// Targets on which the reported release is unhealthy or does not start.
    pub failing: TargetChunk,
    /// Targets that keep another release beside the reported one, with all of its instances warm.
    #[serde(default, skip_serializing_if = "TargetChunk::is_empty")]
    pub warm: TargetChunk,
    /// How often each target's current instances were restarted after their processes ended. Most
    /// targets have no restarts, and therefore no entry.
    pub restarts: BTreeMap<u32, u32>,
    /// Number of the requested restart that each report answers, if any: [`AssignedBy::Restart`].
    pub answered_restarts: ChunkValues<u64>,
    /// The instances of each service. Targets without an instance have no value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub instances: BTreeMap<ServiceName, ChunkValues<InstanceTally>>,
    /// The targets on which a warning of a current instance raises each condition.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub warned: BTreeMap<ConditionKind, TargetChunk>,
}

/// The instances of one service on one target, of any release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InstanceTally {
    /// The number of those that are neither warm nor draining.
    pub present: u32,
    pub serving: u32,
    pub has_data: bool,
}

impl ObservedTargets {
    /// The deployment that the reports are about.
    pub fn deployment_id(&self) -> DeploymentId {
        DeploymentId::new(&self.pipeline, &self.environment)
    }

    /// Reads the record of a chunk. Returns an empty record if no target of the chunk has reported.
    pub fn load<T: ReadTables>(
        tables: &T,
        chunk: u32,
        deployment: &DeploymentId,
    ) -> Result<Self, TablesError> {
        Ok(tables.get(&observed_key(chunk, deployment))?.unwrap_or_else(|| Self {
            chunk,
            pipeline: deployment.pipeline.clone(),
            environment: deployment.environment.clone(),
            releases: ChunkValues::default(),
            settled: TargetChunk::default(),
            serving: TargetChunk::default(),
            failing: TargetChunk::default(),
            warm: TargetChunk::default(),
            restarts: BTreeMap::new(),
            answered_restarts: ChunkValues::default(),
            instances: BTreeMap::new(),
            warned: BTreeMap::new(),
        }))
    }

    /// Replaces the report of `target`, which the chunk covers. Returns whether that changed
    /// anything.
    fn set(&mut self, target: u32, report: Option<&Report>) -> bool {
        let mut is_changed = self.settled.set(target, report.is_some_and(is_settled));
        is_changed |= self.serving.set(target, report.is_some_and(|report| report.serving));
        is_changed |=
            self.failing.set(target, report.is_some_and(|report| report.progress.is_failing()));
        is_changed |= self.set_instances(target, report);
        is_changed |= self.set_warned(target, report);
        is_changed |= self.warm.set(target, report.is_some_and(is_warm));
        is_changed |= self.releases.replace(target, report.map(|report| &report.release));

        let answered = match report.and_then(|report| report.assigned_by) {
            Some(AssignedBy::Restart(number)) => Some(number),
            _ => None,
        };
        is_changed |= self.answered_restarts.replace(target, answered.as_ref());

        let restarts = report
            .into_iter()
            .flat_map(Report::staying)
            .map(|instance| instance.restarts)
            .fold(0, u32::saturating_add);
        let before = if restarts == 0 {
            self.restarts.remove(&target)
        } else {
            self.restarts.insert(target, restarts)
        };
        is_changed || before.unwrap_or(0) != restarts
    }

    fn set_instances(&mut self, target: u32, report: Option<&Report>) -> bool {
        let mut tallies: BTreeMap<&ServiceName, InstanceTally> = BTreeMap::new();
        for instance in report.iter().flat_map(|report| &report.instances) {
            let is_aside = matches!(instance.state, InstanceState::Warm | InstanceState::Draining);
            let tally = tallies.entry(&instance.service).or_default();
            tally.present += u32::from(!is_aside);
            tally.serving += u32::from(instance.state == InstanceState::Serving);
            tally.has_data |= instance.has_data;
            self.instances.entry(instance.service.clone()).or_default();
        }

        let mut is_changed = false;
        self.instances.retain(|service, targets| {
            is_changed |= targets.replace(target, tallies.get(service));
            !targets.is_empty()
        });
        is_changed
    }

    fn set_warned(&mut self, target: u32, report: Option<&Report>) -> bool {
        let warnings = report.into_iter().flat_map(Report::warnings);
        let kinds: Vec<_> = warnings.map(|(_, warning)| warning.condition()).collect();
        for kind in &kinds {
            self.warned.entry(*kind).or_default();
        }

        let mut is_changed = false;
        self.warned.retain(|kind, targets| {
            is_changed |= targets.set(target, kinds.contains(kind));
            !targets.is_empty()
        });
        is_changed
    }

    fn store<T: Tables>(&self, tables: &mut T) -> Result<(), TablesError> {
        if self.releases.is_empty() { tables.delete::<Self>(&self.key()) } else { tables.put(self) }
    }
}

fn is_warm(report: &Report) -> bool {
    let mut kept = report
        .staying()
        .filter(|instance| Some(&instance.release) != report.release.as_ref())
        .peekable();
    kept.peek().is_some() && kept.all(|instance| instance.state == InstanceState::Warm)
}

fn is_settled(report: &Report) -> bool {
    report.progress == if report.release.is_some() { Progress::Healthy } else { Progress::Stopped }
}

impl Record for ObservedTargets {
    const TABLE: Table = Table::ObservedTargets;

    fn key(&self) -> Key {
        observed_key(self.chunk, &self.deployment_id())
    }
}

fn observed_key(chunk: u32, deployment: &DeploymentId) -> Key {
    key(chunk).then_deployment(deployment)
}

/// The records that a batch of reports changes, each read and written once.
#[derive(Default)]
pub struct ObservedBatch(BTreeMap<(DeploymentId, u32), (ObservedTargets, bool)>);

impl ObservedBatch {
    /// Replaces the last report of a target.
    pub fn observe<T: ReadTables>(
        &mut self,
        tables: &T,
        observation: &Observation,
    ) -> Result<(), TablesError> {
        let Observation { target, report, .. } = observation;
        let chunk = chunk_of(*target);
        let (observed, is_changed) = match self.0.entry((report.deployment_id(), chunk)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert((ObservedTargets::load(tables, chunk, &report.deployment_id())?, false))
            }
        };
        *is_changed |= observed.set(*target, Some(report));
        Ok(())
    }

    /// Writes the records that changed.
    pub fn save<T: Tables>(self, tables: &mut T) -> Result<(), TablesError> {
        let changed = self.0.into_values().filter(|(_, is_changed)| *is_changed);
        changed.map(|(observed, _)| observed).try_for_each(|observed| observed.store(tables))
    }
}

/// Deletes the report of `target` from `observed`.
pub fn forget<T: Tables>(
    tables: &mut T,
    mut observed: ObservedTargets,
    target: u32,
) -> Result<(), TablesError> {
    observed.set(target, None);
    observed.store(tables)
}

/// The records of `pipeline` in all environments, in the chunks that cover `targets`.
pub fn of_pipeline<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
    pipeline: &PipelineName,
) -> Result<Vec<ObservedTargets>, TablesError> {
    let mut all = Vec::new();
    for chunk in chunk_numbers(targets) {
        let scan = Scan::prefix(key(chunk).then(pipeline.as_str()));
        all.extend(tables.scan::<ObservedTargets>(&scan, SCAN_RECORDS_MAX)?);
    }
    Ok(all)
}

/// Deletes the sets of `pipeline` in the chunks that cover `targets`.
pub fn forget_pipeline<T: Tables>(
    tables: &mut T,
    targets: &RoaringBitmap,
    pipeline: &PipelineName,
) -> Result<(), TablesError> {
    for observed in of_pipeline(tables, targets, pipeline)? {
        tables.delete::<ObservedTargets>(&observed.key())?;
    }
    Ok(())
}

/// The deployments that `target` has not stopped, by its last reports.
pub fn running_on<T: ReadTables>(
    tables: &T,
    target: u32,
) -> Result<Vec<DeploymentId>, TablesError> {
    let in_chunk: Vec<ObservedTargets> =
        tables.scan(&Scan::prefix(key(chunk_of(target))), SCAN_RECORDS_MAX)?;
    let runs = |observed: &ObservedTargets| {
        observed
            .releases
            .get(target)
            .is_some_and(|release| release.is_some() || !observed.settled.contains(target))
    };
    Ok(in_chunk.into_iter().filter(runs).map(|observed| observed.deployment_id()).collect())
}

/// Sets of targets by their last reports on one deployment. Targets that never reported count as
/// stopped.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ObservedSets {
    /// Targets by [`Report::release`].
    pub releases: BTreeMap<Option<ReleaseId>, RoaringBitmap>,
    /// Targets that are healthy on their reported release, or stopped if they report none.
    pub settled: RoaringBitmap,
    /// Targets on which every service has a healthy instance, of any release.
    pub serving: RoaringBitmap,
    /// Targets that keep another release beside the reported one, with all of its instances warm.
    pub warm: RoaringBitmap,
}

impl ObservedSets {
    /// Reads the sets of `targets`. Reads one record for each chunk.
    pub fn of<T: ReadTables>(
        tables: &T,
        deployment: &DeploymentId,
        targets: &RoaringBitmap,
    ) -> Result<Self, TablesError> {
        let mut all = Self::default();
        let mut silent = targets.clone();
        for chunk in chunk_numbers(targets) {
            let Some(observed) = tables.get::<ObservedTargets>(&observed_key(chunk, deployment))?
            else {
                continue;
            };
            all.settled |= observed.settled.bitmap(chunk) & targets;
            all.serving |= observed.serving.bitmap(chunk) & targets;
            all.warm |= observed.warm.bitmap(chunk) & targets;
            for (release, assigned) in observed.releases.iter() {
                let assigned = assigned.bitmap(chunk) & targets;
                silent -= &assigned;
                *all.releases.entry(release.clone()).or_default() |= assigned;
            }
        }

        all.settled |= &silent;
        *all.releases.entry(None).or_default() |= silent;
        Ok(all)
    }

    /// The targets that are healthy on `release`, or stopped if `release` is None.
    pub fn settled_on(&self, release: Option<&ReleaseId>) -> RoaringBitmap {
        self.releases
            .get(&release.cloned())
            .map(|assigned| assigned & &self.settled)
            .unwrap_or_default()
    }
}

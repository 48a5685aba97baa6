//! Finds the open rollouts whose next step may be affected by a change of state. For decisions that
//! change with time, see [`super::next_due`].

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use swell_records::{
    change::Change,
    fleet::chunk::targets_of,
    rollout::{RolloutHead, RolloutPlanTargets},
    tables::{KeyPart, ReadTables, Scan, Table, TablesError, key},
};
use swell_values::ids::{DeploymentId, EnvironmentName, PipelineName, RolloutId};

/// What the next step of a rollout depends on, besides the rollout itself.
#[derive(Debug, Clone, PartialEq)]
pub struct RolloutInputs {
    pub pipeline: PipelineName,
    pub environment: EnvironmentName,
    /// The targets that are planned for a wave, or that were assigned a release other than the
    /// stable one when the rollout started. Empty until the rollout is planned.
    pub targets: RoaringBitmap,
}

impl RolloutInputs {
    /// The inputs of a rollout that has no plan yet.
    pub fn new(rollout: &RolloutHead) -> Self {
        let pipeline = rollout.pipeline.clone();
        let environment = rollout.environment.clone();
        Self { pipeline, environment, targets: RoaringBitmap::new() }
    }

    /// Reads the inputs of a rollout.
    pub fn from_tables<T: ReadTables>(
        tables: &T,
        rollout: &RolloutHead,
    ) -> Result<Self, TablesError> {
        let mut inputs = Self::new(rollout);
        let plan = Scan::prefix(key(rollout.id.0));
        tables.for_each(plan, |plan: RolloutPlanTargets| inputs.targets |= plan.targets())?;
        Ok(inputs)
    }
}

/// The changed parts of the state that decisions on rollouts depend on.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ChangedInputs {
    rollouts: BTreeSet<RolloutId>,
    environments: BTreeSet<EnvironmentName>,
    deployments: BTreeMap<EnvironmentName, BTreeSet<PipelineName>>,
    targets: RoaringBitmap,
    /// Targets that reported, by deployment.
    reports: BTreeMap<DeploymentId, RoaringBitmap>,
}

impl ChangedInputs {
    /// Collects the inputs that `changes` affect. `moved` holds the targets that connected,
    /// disconnected or were declared lost in these changes, because a changed chunk of presence
    /// does not show which targets those are.
    pub fn of<'c>(changes: impl IntoIterator<Item = &'c Change>, moved: RoaringBitmap) -> Self {
        let mut changed = Self { targets: moved, ..Self::default() };
        for change in changes {
            changed.add(change);
        }
        changed
    }

    fn add(&mut self, change: &Change) {
        match change {
            Change::Rollout(head) => {
                self.rollouts.insert(head.id);
            }
            Change::Deployment(record) => {
                self.deployments
                    .entry(record.environment.clone())
                    .or_default()
                    .insert(record.pipeline.clone());
            }
            Change::Environment(environment) => {
                self.environments.insert(environment.name.clone());
            }
            Change::EnvironmentMembers(members) => {
                self.environments.insert(members.environment.clone());
            }
            Change::Target(target) => {
                self.targets.insert(target.index);
            }
            Change::PortLeases(leases) => self.targets |= targets_of(leases.chunk),
            Change::Observation(observation) => {
                let reported = self.reports.entry(observation.report.deployment_id()).or_default();
                reported.insert(observation.target);
            }
            // A switch waits for scheduled runs to end.
            Change::TaskRun(run) if !run.is_open() => {
                let pipelines = self.deployments.entry(run.environment.clone()).or_default();
                pipelines.insert(run.release.pipeline.clone());
            }
            Change::Removed(table, key) => self.add_removed(*table, &key.0),
            _ => {}
        }
    }

    fn add_removed(&mut self, table: Table, key: &[KeyPart]) {
        match (table, key) {
            (Table::EnvironmentMembers, [KeyPart::Text(environment), _]) => {
                self.environments.extend(environment.parse().ok())
            }
            (Table::PortLeases, [KeyPart::Number(chunk), ..]) => {
                self.targets |= targets_of(*chunk as u32)
            }
            (Table::Targets, [KeyPart::Number(target)]) => {
                self.targets.insert(*target as u32);
            }
            _ => {}
        }
    }

    /// Whether the changes may affect the next step of the rollout `id`.
    pub fn affects(&self, id: RolloutId, inputs: &RolloutInputs) -> bool {
        self.rollouts.contains(&id)
            || self.environments.contains(&inputs.environment)
            || !self.targets.is_disjoint(&inputs.targets)
            || self
                .reports
                .get(&DeploymentId::new(&inputs.pipeline, &inputs.environment))
                .is_some_and(|reported| !reported.is_disjoint(&inputs.targets))
            || self
                .deployments
                .get(&inputs.environment)
                .is_some_and(|pipelines| pipelines.contains(&inputs.pipeline))
    }
}

//! The rollouts that have not ended, with the inputs that their decisions depend on.

use std::collections::BTreeMap;

use swell_records::{
    change::{AppliedBatch, Change},
    rollout::{OpenRollout, RolloutHead, RolloutPlanTargets},
    tables::{ReadTables, TablesError, key},
};
use swell_rules::rollout::decide::{ChangedInputs, RolloutInputs};
use swell_values::ids::RolloutId;

/// The running and the waiting rollouts.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct OpenRollouts(BTreeMap<RolloutId, RolloutInputs>);

impl OpenRollouts {
    /// Computes the open rollouts from state.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut all = Self::default();
        for id in OpenRollout::all(tables)? {
            if let Some(head) = tables.get::<RolloutHead>(&key(id.0))? {
                all.0.insert(head.id, RolloutInputs::from_tables(tables, &head)?);
            }
        }
        Ok(all)
    }

    /// Applies a batch of changes.
    pub fn update(&mut self, batch: &AppliedBatch) {
        for change in &batch.changes {
            match change {
                Change::Rollout(head) => self.put(head),
                // This record always comes after its rollout, and never loses a target.
                Change::RolloutPlanTargets(plan) => self.add_targets(plan),
                _ => {}
            }
        }
    }

    /// The ids of all open rollouts.
    pub fn ids(&self) -> impl Iterator<Item = RolloutId> {
        self.0.keys().copied()
    }

    /// The rollouts whose next step may be affected by `changed`.
    pub fn affected_by<'a>(
        &'a self,
        changed: &'a ChangedInputs,
    ) -> impl Iterator<Item = RolloutId> + 'a {
        self.0.iter().filter(|(id, inputs)| changed.affects(**id, inputs)).map(|(id, _)| *id)
    }

    fn put(&mut self, rollout: &RolloutHead) {
        if rollout.state.is_end() {
            self.0.remove(&rollout.id);
        } else {
            self.0.entry(rollout.id).or_insert_with(|| RolloutInputs::new(rollout));
        }
    }

    fn add_targets(&mut self, plan: &RolloutPlanTargets) {
        if let Some(inputs) = self.0.get_mut(&plan.rollout) {
            inputs.targets |= plan.targets();
        }
    }
}

//! Asserts that no rollout misses its next step. A rollout's actor sleeps until a relevant change
//! occurs or its timer expires, so the leader's decision must not change before then.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    change::Change,
    rollout::{BlockReason, Rollout, WaitReason},
    tables::{MemoryTables, Table},
};
use swell_rules::rollout::decide::{ChangedInputs, Conditions, Next, RolloutInputs, next_due};
use swell_values::{ids::RolloutId, units::Millis};

use crate::state;

/// The rollouts whose actors have slept since the leader last decided on them.
#[derive(Default)]
pub struct Asleep {
    rollouts: BTreeMap<RolloutId, Sleep>,
    /// Connected and lost targets as of the last command.
    presence: [RoaringBitmap; 2],
}

struct Sleep {
    inputs: RolloutInputs,
    /// Time at which the actor wakes, by the clock of the rollout's stage.
    until: Option<Millis>,
    decision: Next,
}

impl Asleep {
    /// Records the leader's current decision. Returns an error if the decision has changed although
    /// nothing would have woken the rollout's actor.
    pub fn decided(
        &mut self,
        tables: &MemoryTables,
        rollout: &Rollout,
        seen: &Conditions,
        decision: &Next,
    ) -> Result<(), String> {
        if let Some(Sleep { until, decision: before, .. }) = self.rollouts.remove(&rollout.id)
            && until.is_none_or(|until| seen.elapsed < until)
            && !decision.is_like(&before)
            && !(waits_for_task(decision) && waits_for_task(&before))
        {
            return Err(format!(
                "{} slept until {until:?} through {decision:?}, after {before:?}",
                rollout.id
            ));
        }

        if decision.action.is_none() && !is_polled(decision) {
            let inputs = RolloutInputs::from_tables(tables, rollout).unwrap();
            let until = next_due(tables, rollout, seen, decision).unwrap();
            self.rollouts.insert(rollout.id, Sleep { inputs, until, decision: decision.clone() });
        }
        Ok(())
    }

    /// Wakes the rollouts that the changes of a command affect.
    pub fn wake(&mut self, tables: &MemoryTables, changes: &[Change]) {
        let mut moved = RoaringBitmap::new();
        if changes.iter().any(is_about_presence) {
            let presence = [state::connected_targets(tables), state::lost_targets(tables)];
            moved = (&presence[0] ^ &self.presence[0]) | (&presence[1] ^ &self.presence[1]);
            self.presence = presence;
        }
        let changed = ChangedInputs::of(changes, moved);
        self.rollouts.retain(|id, sleep| !changed.affects(*id, &sleep.inputs));
    }

    /// Forgets all sleeping rollouts, since a new leader decides on each of them again.
    pub fn clear(&mut self, tables: &MemoryTables) {
        self.rollouts.clear();
        self.presence = [state::connected_targets(tables), state::lost_targets(tables)];
    }
}

/// Whether the actor decides again after a moment, because it waits for something that no change
/// of its own inputs announces.
fn is_polled(decision: &Next) -> bool {
    use BlockReason::{Accessory, Planning, Promotion, Rehearsal, RehearsalDoubts, Snapshot};
    let Some(WaitReason::Blocked(reason)) = &decision.waits_for else { return false };
    matches!(
        reason,
        Planning | Accessory { .. } | Promotion(_) | Snapshot { .. } | Rehearsal | RehearsalDoubts
    )
}

/// Whether the rollout can only wait until its task has run. The reason may change with the run of
/// an earlier rollout, which wakes nobody, and need not.
fn waits_for_task(decision: &Next) -> bool {
    use WaitReason::{Task, TaskUnknown};
    decision.action.is_none()
        && matches!(decision.waits_for, Some(Task { .. } | TaskUnknown { .. }))
}

fn is_about_presence(change: &Change) -> bool {
    matches!(
        change,
        Change::Presence(_)
            | Change::LostTargets(_)
            | Change::Removed(Table::Presence | Table::LostTargets, _)
    )
}

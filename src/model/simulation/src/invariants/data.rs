//! The invariants about volumes.

use std::collections::BTreeMap;

use swell_records::{
    command::{Action, Command},
    data::{DataAction, Purpose, Stage, Volume},
    event::EventKind,
};
use swell_rules::context::Applied;

use super::{Check, Checks};
use crate::history::History;

impl Checks {
    /// Invariant 23: only a person deletes the newest good snapshot of a volume.
    pub(super) fn newest_snapshots(&mut self, history: &History, command: &Command) -> Check {
        let volumes = || history.world.tables.records::<Volume>();
        let is_meant = matches!(command.action, Action::Data(DataAction::Remove { .. }));
        for (id, number) in &self.newest_snapshots {
            let volume = volumes().find(|volume| volume.id == *id);
            let is_kept = volume.is_some_and(|volume| {
                volume.snapshot(*number).is_some() || volume.own().any(|it| it.number > *number)
            });
            // The command that finds a snapshot damaged may also expire it.
            let is_damaged = matches!(
                &command.action,
                Action::Data(DataAction::RecordDamage { volume, snapshot, .. })
                    if volume.id == *id && snapshot == number
            );
            if !is_kept && !is_meant && !is_damaged {
                return Err(format!("23: the newest snapshot of {id}, {number}, is gone"));
            }
        }
        let newest = volumes().filter_map(|it| Some((it.id, it.own().next()?.number)));
        self.newest_snapshots = BTreeMap::from_iter(newest);
        Ok(())
    }
}

/// Invariant 24: when a move puts its copy in charge, that copy has all rows, and the old one has
/// stopped.
pub(super) fn moves_lose_nothing(history: &History, command: &Command, applied: &Applied) -> Check {
    let Action::Data(action) = &command.action else { return Ok(()) };
    let has_switched = applied.events.iter().any(|it| it.kind == EventKind::EnvironmentDataMoved);
    let volume = action.volume().and_then(|key| Volume::load(&history.world.tables, key).unwrap());
    let transfer = volume.and_then(|volume| volume.transfer);
    let Some(transfer) =
        transfer.filter(|it| it.purpose == Purpose::Move && it.stage != Stage::Failed)
    else {
        return Ok(());
    };

    let id = action.deployment();
    let rows_on = |target| {
        let agent = history.agents.iter().find(|agent| agent.target == Some(target))?;
        agent.disk.get(id).filter(|directory| directory.has_rows).map(|directory| directory.rows)
    };
    match (rows_on(transfer.from.index), rows_on(transfer.to.index)) {
        (Some(old), Some(new)) if has_switched && old != new => {
            Err(format!("24: {id} has moved with {new} of its {old} rows"))
        }
        _ => Ok(()),
    }
}

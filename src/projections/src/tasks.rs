//! The open runs of tasks, by target.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use swell_records::{
    change::{AppliedBatch, Change},
    tables::{KeyPart, ReadTables, SCAN_RECORDS_MAX, Scan, Table, TablesError, key},
    task::{OpenTask, TaskRun},
};
use swell_values::ids::TaskId;
use swell_wire::task::messages::AssignedTask;

/// The runs for which a target has something to do.
#[derive(Debug, Default)]
pub struct Tasks {
    targets: BTreeMap<TaskId, u32>,
    assigned: BTreeMap<(u32, TaskId), AssignedTask>,
}

impl Tasks {
    /// Reads the open runs.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut tasks = Self::default();
        for OpenTask { id } in tables.scan(&Scan::all(), SCAN_RECORDS_MAX)? {
            if let Some(run) = &tables.get(&key(id.0))? {
                tasks.set(run);
            }
        }
        Ok(tasks)
    }

    /// Applies `batch`, and returns the targets whose runs may have changed.
    pub fn update(&mut self, batch: &AppliedBatch) -> RoaringBitmap {
        let mut targets = RoaringBitmap::new();
        for change in batch.changes.iter() {
            match change {
                Change::TaskRun(run) => targets.extend(self.set(run)),
                Change::Removed(Table::TaskRuns, key) => {
                    if let [KeyPart::Number(id)] = key.0[..] {
                        targets.extend(self.remove(TaskId(id)));
                    }
                }
                _ => {}
            }
        }
        targets
    }

    /// Forgets a run, and returns its target.
    fn remove(&mut self, id: TaskId) -> Option<u32> {
        let target = self.targets.remove(&id)?;
        self.assigned.remove(&(target, id));
        Some(target)
    }

    /// The runs of `target`, oldest first.
    pub fn of(&self, target: u32) -> Vec<AssignedTask> {
        self.assigned
            .range((target, TaskId(0))..=(target, TaskId(u64::MAX)))
            .map(|(_, assigned)| *assigned)
            .collect()
    }

    /// Stores a run, and returns its previous and its current target.
    fn set(&mut self, run: &TaskRun) -> Vec<u32> {
        let before = self.remove(run.id);
        let now = AssignedTask::of(run);
        if let Some((target, assigned)) = now {
            self.targets.insert(run.id, target);
            self.assigned.insert((target, run.id), assigned);
        }
        before.into_iter().chain(now.map(|(target, _)| target)).collect()
    }
}

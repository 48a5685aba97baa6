//! The open runs of tasks, by target.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use swell_model::{
    change::{AppliedBatch, Change},
    ids::TaskId,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
    task::{OpenTask, TaskRun, messages::AssignedTask},
};

/// The runs for which a target has something to do.
#[derive(Debug, Default)]
pub struct Tasks {
    targets: BTreeMap<TaskId, u32>,
    assigned: BTreeMap<(u32, TaskId), AssignedTask>,
}

impl Tasks {
    /// Reads the open runs.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut tasks = Self::default();
        for OpenTask { id } in tables.scan(&Scan::all(), SCAN_RECORDS_MAX)? {
            tables.get(&key(id.0))?.iter().for_each(|run| drop(tasks.set(run)));
        }
        Ok(tasks)
    }

    /// Applies `batch`, and returns the targets whose runs may have changed.
    pub fn update(&mut self, batch: &AppliedBatch) -> RoaringBitmap {
        let runs = batch
            .changes
            .iter()
            .filter_map(|change| if let Change::TaskRun(run) = change { Some(run) } else { None });
        runs.flat_map(|run| self.set(run)).collect()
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
        let (before, now) = (self.targets.remove(&run.id), AssignedTask::of(run));
        before.and_then(|target| self.assigned.remove(&(target, run.id)));
        if let Some((target, assigned)) = now {
            self.targets.insert(run.id, target);
            self.assigned.insert((target, run.id), assigned);
        }
        before.into_iter().chain(now.map(|(target, _)| target)).collect()
    }
}

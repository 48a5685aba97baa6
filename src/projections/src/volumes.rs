//! The volumes and the clones for which a target has something to do.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;

use swell_records::{
    change::{AppliedBatch, Change},
    clone::DataClone,
    data::Volume,
    tables::{Key, ReadTables, Record, Scan, TablesError},
};
use swell_wire::{clone::AssignedClone, data::AssignedVolume};

/// The volumes that have workers.
pub type Volumes = Work<Volume>;
/// The clones that have their data, and so a worker.
pub type Clones = Work<DataClone>;

/// A record that gives targets something to do.
pub trait Worked: Record {
    /// What the session of a worker lists.
    type Assigned: Clone + PartialEq + std::fmt::Debug;

    /// The record that `change` writes, if it is one of these.
    fn written_by(change: &Change) -> Option<&Self>;

    /// Its entry in the lists, and the targets whose lists have it.
    fn assignment(&self) -> (Self::Assigned, BTreeSet<u32>);
}

impl Worked for Volume {
    type Assigned = AssignedVolume;

    fn written_by(change: &Change) -> Option<&Self> {
        if let Change::Volume(volume) = change { Some(volume) } else { None }
    }

    fn assignment(&self) -> (AssignedVolume, BTreeSet<u32>) {
        (AssignedVolume { volume: self.volume_key(), revision: self.revision }, self.workers())
    }
}

impl Worked for DataClone {
    type Assigned = AssignedClone;

    fn written_by(change: &Change) -> Option<&Self> {
        if let Change::Clone(clone) = change { Some(clone) } else { None }
    }

    fn assignment(&self) -> (AssignedClone, BTreeSet<u32>) {
        let assigned = AssignedClone { clone: self.key.clone(), revision: self.revision };
        (assigned, self.worker().into_iter().collect())
    }
}

/// The records of one kind that have workers.
#[derive(Debug)]
pub struct Work<R: Worked> {
    by_key: BTreeMap<Key, (R::Assigned, BTreeSet<u32>)>,
    /// The same records by worker.
    by_target: BTreeSet<(u32, Key)>,
}

impl<R: Worked> Default for Work<R> {
    fn default() -> Self {
        Self { by_key: BTreeMap::new(), by_target: BTreeSet::new() }
    }
}

impl<R: Worked> Work<R> {
    /// Reads all records.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut work = Self::default();
        tables.for_each(Scan::all(), |record: R| drop(work.set(&record)))?;
        Ok(work)
    }

    /// Applies `batch`, and returns the targets whose lists have changed.
    pub fn update(&mut self, batch: &AppliedBatch) -> RoaringBitmap {
        let mut targets = RoaringBitmap::new();
        for change in batch.changes.iter() {
            if let Some(record) = R::written_by(change) {
                targets.extend(self.set(record));
            } else if let Change::Removed(table, key) = change
                && *table == R::TABLE
            {
                targets.extend(self.remove(key));
            }
        }
        targets
    }

    /// The records of which `target` is a worker.
    pub fn of(&self, target: u32) -> Vec<R::Assigned> {
        self.by_target
            .range((target, Key::all())..)
            .take_while(|(worker, _)| *worker == target)
            .filter_map(|(_, key)| Some(self.by_key.get(key)?.0.clone()))
            .collect()
    }

    /// Forgets a record, and returns its workers.
    fn remove(&mut self, key: &Key) -> BTreeSet<u32> {
        let workers = self.by_key.remove(key).map(|(_, workers)| workers).unwrap_or_default();
        for worker in &workers {
            self.by_target.remove(&(*worker, key.clone()));
        }
        workers
    }

    /// Stores a record. Returns its previous and its current workers, if anything is new for them.
    fn set(&mut self, record: &R) -> BTreeSet<u32> {
        let key = record.key();
        let assignment = record.assignment();
        if self.by_key.get(&key) == Some(&assignment) {
            return BTreeSet::new();
        }

        let (_, workers) = &assignment;
        let affected = &self.remove(&key) | workers;
        if !workers.is_empty() {
            self.by_target.extend(workers.iter().map(|worker| (*worker, key.clone())));
            self.by_key.insert(key, assignment);
        }
        affected
    }
}

#[cfg(test)]
mod tests {
    use swell_records::data::{Home, Job, Work};
    use swell_values::{ids::DeploymentId, testing::name, units::Timestamp};

    use super::*;

    fn with_job_for(target: u32, revision: u64) -> Volume {
        let deployment = DeploymentId::new(&name("shop"), &name("production"));
        let home = Home { index: 0, name: name("web-0") };
        let job = Some(Job { number: 1, target, since: Timestamp(0), work: Work::Mark });
        Volume { job, revision, ..Volume::new(deployment, name("db"), home, Timestamp(0)) }
    }

    #[test]
    fn only_former_and_present_workers_hear_of_a_new_revision() {
        let mut volumes = Volumes::default();
        assert_eq!(volumes.set(&with_job_for(1, 10)), [1].into());
        assert_eq!(volumes.set(&with_job_for(1, 10)), [].into());
        assert_eq!(volumes.set(&with_job_for(2, 11)), [1, 2].into());
        assert_eq!(volumes.of(1), []);
        assert_eq!(volumes.of(2)[0].revision, 11);

        assert_eq!(volumes.set(&Volume { job: None, ..with_job_for(2, 12) }), [2].into());
        assert_eq!(volumes.of(2), []);
    }
}

//! The volumes for which a target has something to do.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;

use swell_records::{
    change::{AppliedBatch, Change},
    data::Volume,
    tables::{Key, ReadTables, Record as _, Scan, Table, TablesError},
};
use swell_wire::data::AssignedVolume;

/// The volumes that have workers.
#[derive(Debug, Default)]
pub struct Volumes {
    by_key: BTreeMap<Key, Worked>,
    /// The same volumes by worker.
    by_target: BTreeSet<(u32, Key)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Worked {
    assigned: AssignedVolume,
    workers: BTreeSet<u32>,
}

impl Volumes {
    /// Reads all volumes.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut volumes = Self::default();
        tables.for_each(Scan::all(), |volume: Volume| drop(volumes.set(&volume)))?;
        Ok(volumes)
    }

    /// Applies `batch`, and returns the targets whose volumes have changed.
    pub fn update(&mut self, batch: &AppliedBatch) -> RoaringBitmap {
        let mut targets = RoaringBitmap::new();
        for change in batch.changes.iter() {
            match change {
                Change::Volume(volume) => targets.extend(self.set(volume)),
                Change::Removed(Table::Volumes, key) => targets.extend(self.remove(key)),
                _ => {}
            }
        }
        targets
    }

    /// The volumes of which `target` is a worker.
    pub fn of(&self, target: u32) -> Vec<AssignedVolume> {
        self.by_target
            .range((target, Key::all())..)
            .take_while(|(worker, _)| *worker == target)
            .filter_map(|(_, key)| Some(self.by_key.get(key)?.assigned.clone()))
            .collect()
    }

    /// Forgets a volume, and returns its workers.
    fn remove(&mut self, key: &Key) -> BTreeSet<u32> {
        let workers = self.by_key.remove(key).map(|worked| worked.workers).unwrap_or_default();
        for worker in &workers {
            self.by_target.remove(&(*worker, key.clone()));
        }
        workers
    }

    /// Stores a volume. Returns its previous and its current workers, if anything is new for them.
    fn set(&mut self, volume: &Volume) -> BTreeSet<u32> {
        let key = volume.key();
        let assigned = AssignedVolume { volume: volume.volume_key(), revision: volume.revision };
        let worked = Worked { assigned, workers: volume.workers() };
        if self.by_key.get(&key) == Some(&worked) {
            return BTreeSet::new();
        }

        let affected = &self.remove(&key) | &worked.workers;
        if !worked.workers.is_empty() {
            self.by_target.extend(worked.workers.iter().map(|worker| (*worker, key.clone())));
            self.by_key.insert(key, worked);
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

//! Follows which deployments gateways may record: the applications that have data, where their
//! environment allows it. It must not know about sessions.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{
    change::Change,
    data::Volume,
    fleet::Environment,
    tables::{Key, ReadTables, Record as _, Scan, Table, TablesError, key},
};
use swell_values::ids::DeploymentId;

/// What decides whether a deployment is recorded.
#[derive(Debug, Default)]
pub struct RecordedSet {
    /// The application of each volume that is in use.
    volumes: BTreeMap<Key, DeploymentId>,
    /// The environments that allow recording.
    environments: BTreeSet<Key>,
}

impl RecordedSet {
    /// Reads all volumes and environments. Blocking.
    pub fn from_tables(tables: &impl ReadTables) -> Result<Self, TablesError> {
        let mut set = Self::default();
        tables.for_each(Scan::all(), |volume: Volume| {
            set.note_volume(&volume);
        })?;
        tables.for_each(Scan::all(), |environment: Environment| {
            set.note_environment(&environment);
        })?;
        Ok(set)
    }

    /// Returns whether `change` may have changed the deployments. Snapshots and targets do not.
    pub fn update(&mut self, change: &Change) -> bool {
        match change {
            Change::Volume(volume) => self.note_volume(volume),
            Change::Environment(environment) => self.note_environment(environment),
            Change::Removed(Table::Volumes, key) => self.volumes.remove(key).is_some(),
            Change::Removed(Table::Environments, key) => self.environments.remove(key),
            _ => false,
        }
    }

    pub fn deployments(&self) -> BTreeSet<DeploymentId> {
        let is_allowed = |deployment: &&DeploymentId| {
            self.environments.contains(&key(deployment.environment.as_str()))
        };
        self.volumes.values().filter(is_allowed).cloned().collect()
    }

    fn note_volume(&mut self, volume: &Volume) -> bool {
        if volume.is_in_use && !volume.is_orphaned {
            self.volumes.insert(volume.key(), volume.deployment.owner()).is_none()
        } else {
            self.volumes.remove(&volume.key()).is_some()
        }
    }

    fn note_environment(&mut self, environment: &Environment) -> bool {
        if environment.policy.forbid_recording {
            self.environments.remove(&environment.key())
        } else {
            self.environments.insert(environment.key())
        }
    }
}

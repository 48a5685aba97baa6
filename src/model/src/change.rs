//! The record changes that applied commands publish to projections and actors. Events, in contrast,
//! are for people and for the audit.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    build::{Build, Runner},
    cluster::Cluster,
    event::Event,
    flag::FlagSet,
    fleet::{
        Environment, EnvironmentMembers, LostTargets, PortLeases, Presence, RegisteredGateway,
        Target, observation::Observation,
    },
    ids::PipelineName,
    pipeline::{ConsideredRef, Pipeline},
    release::{Artifact, Release, Uses},
    repository::{Bundle, Ref, Repository},
    rollout::{Deployment, RolloutHead, RolloutPlanTargets, RolloutTargets},
    tables::{Key, ReadTables, Record, Scan, Table, Tables, TablesError},
    task::TaskRun,
};

/// The new value of a changed record. Records without subscribers, such as stored answers and
/// indexes, publish no change.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    Cluster(Arc<Cluster>),
    Repository(Arc<Repository>),
    Ref(Arc<Ref>),
    Bundle(Arc<Bundle>),
    Pipeline(Arc<Pipeline>),
    ConsideredRef(Arc<ConsideredRef>),
    /// The trigger of this pipeline changed, or it has a commit status to send.
    Trigger(PipelineName),
    Build(Arc<Build>),
    Artifact(Arc<Artifact>),
    Release(Arc<Release>),
    Environment(Arc<Environment>),
    EnvironmentMembers(Arc<EnvironmentMembers>),
    Target(Arc<Target>),
    Presence(Arc<Presence>),
    LostTargets(Arc<LostTargets>),
    Deployment(Arc<Deployment>),
    Rollout(Arc<RolloutHead>),
    RolloutPlanTargets(Arc<RolloutPlanTargets>),
    RolloutTargets(Arc<RolloutTargets>),
    Observation(Arc<Observation>),
    PortLeases(Arc<PortLeases>),
    Runner(Arc<Runner>),
    Gateway(Arc<RegisteredGateway>),
    TaskRun(Arc<TaskRun>),
    Flags(Arc<FlagSet>),
    /// The record under this key was removed.
    Removed(Table, Key),
}

/// The changes of one batch of log entries, in order. Published once, after the batch was
/// committed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AppliedBatch {
    /// Log index of the last entry of the batch.
    pub index: u64,
    /// The changed records. A record that one command changed several times appears once.
    pub changes: Vec<Change>,
    /// Appended events, oldest first.
    pub events: Vec<Arc<Event>>,
}

/// Tables that record every change made through them, so that no rule can forget to publish one.
pub struct RecordingTables<'t, T> {
    tables: &'t mut T,
    changes: BTreeMap<(Table, Key), Option<Change>>,
    /// The uses of releases before and after the changes, for each changed record that can use
    /// releases.
    uses: BTreeMap<(Table, Key), (Uses, Uses)>,
}

impl<'t, T> RecordingTables<'t, T> {
    /// Wraps `tables`, and records all changes from now on.
    pub fn new(tables: &'t mut T) -> Self {
        Self { tables, changes: BTreeMap::new(), uses: BTreeMap::new() }
    }

    /// Returns one change for each changed record, ordered by table and key.
    pub fn into_changes(self) -> Vec<Change> {
        self.changes.into_values().flatten().collect()
    }

    /// Removes and returns the old and new uses of releases for each record that changed since the
    /// last call.
    pub(crate) fn take_uses(&mut self) -> Vec<(Uses, Uses)> {
        std::mem::take(&mut self.uses).into_values().collect()
    }

    fn note_uses<R: Record>(&mut self, key: &Key, after: Uses) -> Result<(), TablesError>
    where
        T: ReadTables,
    {
        if let Some((_, kept)) = self.uses.get_mut(&(R::TABLE, key.clone())) {
            *kept = after;
            return Ok(());
        }
        let before = self.tables.get::<R>(key)?.map(|record| record.uses()).unwrap_or_default();
        self.uses.insert((R::TABLE, key.clone()), (before, after));
        Ok(())
    }
}

impl<T: ReadTables> ReadTables for RecordingTables<'_, T> {
    fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError> {
        self.tables.get(key)
    }

    fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
        self.tables.read_first(scan, limit)
    }
}

impl<T: Tables> Tables for RecordingTables<'_, T> {
    fn put<R: Record>(&mut self, record: &R) -> Result<(), TablesError> {
        if R::HAS_USES {
            self.note_uses::<R>(&record.key(), record.uses())?;
        }
        self.tables.put(record)?;
        if R::IS_FOLLOWED {
            self.changes.insert((R::TABLE, record.key()), R::change(Arc::new(record.clone())));
        }
        Ok(())
    }

    fn delete<R: Record>(&mut self, key: &Key) -> Result<(), TablesError> {
        if R::HAS_USES {
            self.note_uses::<R>(key, Uses::default())?;
        }
        self.tables.delete::<R>(key)?;
        if R::IS_FOLLOWED {
            self.changes
                .insert((R::TABLE, key.clone()), Some(Change::Removed(R::TABLE, key.clone())));
        }
        Ok(())
    }
}

//! The leader's in-memory projections of state: the build queue, open rollouts, connected and lost
//! targets, and each repository's pipelines. Also determines which subjects a change affects.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;

use swell_projections::{
    build_queue::BuildQueue,
    moved_refs::{MovedRefs, moved_by},
    open_rollouts::OpenRollouts,
    presence::Presence,
};
use swell_records::{
    change::{AppliedBatch, Change},
    event::DataKey,
    pipeline::{Pipeline, Source},
    rollout::{Deployment, deployment_key},
    tables::{KeyPart, ReadTables, Scan, Table, TablesError},
};
use swell_rules::{rollout::decide::ChangedInputs, workload::reconcile::has_steps};
use swell_values::{
    ids::{BuildId, DeploymentId, PipelineName, RolloutId},
    subject::Subject,
};

/// The subjects that a batch affects. If a subject has not ended and has no actor, one is spawned.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Affected {
    pub scheduler: bool,
    pub cleanup: bool,
    pub instances: bool,
    pub servers: bool,
    /// Targets that connected, disconnected, were lost or found again.
    pub presence: RoaringBitmap,
    pub pipelines: BTreeSet<PipelineName>,
    /// Pipelines that changed and have a cron expression.
    pub crons: BTreeSet<PipelineName>,
    /// Pipelines whose trigger or commit statuses changed.
    pub triggers: BTreeSet<PipelineName>,
    /// The affected builds, each with whether it is still open.
    pub builds: BTreeMap<BuildId, bool>,
    pub rollouts: BTreeMap<RolloutId, bool>,
}

/// Projections of a leader, as of one log index.
#[derive(Debug, Default)]
pub(crate) struct LeaderProjections {
    pub queue: BuildQueue,
    pub rollouts: OpenRollouts,
    pub presence: Presence,
    pub moved_refs: MovedRefs,
    /// The deployments whose release or flags are being watched.
    pub watched: BTreeSet<DeploymentId>,
    /// The deployments that changed and may have a step due. The actor of instances takes them.
    pub changed_deployments: BTreeSet<DeploymentId>,
    /// The pipelines of each repository, with the path of their pipeline file.
    pipelines: BTreeMap<Source, BTreeMap<PipelineName, String>>,
}

impl LeaderProjections {
    /// Computes every projection from state.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut projections = Self {
            queue: BuildQueue::from_tables(tables)?,
            rollouts: OpenRollouts::from_tables(tables)?,
            presence: Presence::from_tables(tables)?,
            moved_refs: MovedRefs::from_tables(tables)?,
            watched: BTreeSet::new(),
            changed_deployments: BTreeSet::new(),
            pipelines: BTreeMap::new(),
        };
        tables.for_each(Scan::all(), |pipeline: Pipeline| projections.add_pipeline(&pipeline))?;
        tables.for_each(Scan::all(), |deployment: Deployment| {
            projections.note_watches(&deployment)
        })?;
        Ok(projections)
    }

    /// Applies a batch, and returns the subjects that it affects.
    pub fn update(&mut self, batch: &AppliedBatch) -> Affected {
        let mut affected = Affected {
            scheduler: self.queue.update(batch),
            presence: self.presence.update(batch),
            ..Affected::default()
        };
        affected.servers = batch.events.iter().any(|event| {
            event.subject == Subject::Cluster && event.data.contains_key(&DataKey::Server)
        });
        self.rollouts.update(batch);
        self.moved_refs.update(batch);

        let mut pushed = BTreeSet::new();
        for change in &batch.changes {
            self.add_affected(change, &mut affected);
            match change {
                Change::Deployment(deployment) => self.note_watches(deployment),
                Change::Removed(Table::Deployments, key) => {
                    self.watched.retain(|id| deployment_key(&id.environment, &id.pipeline) != *key)
                }
                _ => {}
            }
            pushed.extend(moved_by(change).map(|(repository, _)| Source::Hosted(repository)));
        }

        let of_pushed = pushed.iter().filter_map(|repository| self.pipelines.get(repository));
        affected.pipelines.extend(of_pushed.flat_map(|pipelines| pipelines.keys().cloned()));
        let changed = ChangedInputs::of(&batch.changes, affected.presence.clone());
        for id in self.rollouts.affected_by(&changed) {
            affected.rollouts.entry(id).or_insert(true);
        }
        affected
    }

    fn add_affected(&mut self, change: &Change, affected: &mut Affected) {
        match change {
            Change::Pipeline(pipeline) => {
                // The pipeline's source may have changed.
                if !self
                    .pipelines
                    .get(&pipeline.source)
                    .is_some_and(|of_source| of_source.contains_key(&pipeline.name))
                {
                    self.remove_pipeline(&pipeline.name);
                }
                self.add_pipeline(pipeline);
                affected.crons.extend(pipeline.cron.is_some().then(|| pipeline.name.clone()));
                affected.pipelines.insert(pipeline.name.clone());
            }
            Change::Removed(Table::Pipelines, key) => {
                if let [KeyPart::Text(name)] = key.0.as_slice()
                    && let Ok(name) = name.parse::<PipelineName>()
                {
                    self.remove_pipeline(&name);
                    affected.cleanup = true;
                    affected.pipelines.insert(name);
                }
            }
            Change::Removed(Table::Repositories, _) => affected.cleanup = true,
            Change::Trigger(name) => {
                affected.triggers.insert(name.clone());
            }
            Change::Build(build) => {
                affected.builds.insert(build.id, !build.state.is_end());
            }
            Change::Rollout(rollout) => {
                affected.rollouts.insert(rollout.id, !rollout.state.is_end());
            }
            Change::Deployment(deployment) if has_steps(deployment) => {
                self.changed_deployments.insert(deployment.id());
                affected.instances = true;
            }
            _ => {}
        }
    }

    fn note_watches(&mut self, deployment: &Deployment) {
        if deployment.open_watch().is_some() || deployment.flag_watch.is_some() {
            self.watched.insert(deployment.id());
        } else {
            self.watched.remove(&deployment.id());
        }
    }

    fn remove_pipeline(&mut self, name: &PipelineName) {
        for of_repository in self.pipelines.values_mut() {
            of_repository.remove(name);
        }
        self.pipelines.retain(|_, of_repository| !of_repository.is_empty());
    }

    fn add_pipeline(&mut self, pipeline: &Pipeline) {
        self.pipelines
            .entry(pipeline.source.clone())
            .or_default()
            .insert(pipeline.name.clone(), pipeline.file.clone());
    }

    /// The pipeline files of a repository's pipelines.
    pub fn pipeline_files(&self, repository: &Source) -> BTreeSet<String> {
        self.pipelines.get(repository).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_records::{
        fleet::EnvironmentAction,
        rollout::{Purpose, RolloutAction},
    };
    use swell_rules::testing::{FILE, World};
    use swell_values::testing::name;

    /// Returns the subjects that the last command affects.
    fn last(projections: &mut LeaderProjections, world: &World) -> Affected {
        let changes = world.applied.last().unwrap().changes.clone();
        projections.update(&AppliedBatch { index: world.index, changes, events: Vec::new() })
    }

    #[test]
    fn change_affects_its_subject_and_who_waits_for_it() {
        let (mut world, file) = World::with_fleet(4, FILE);
        let release = world.release(1, &file);
        let mut projections = LeaderProjections::from_tables(&world.tables).unwrap();
        let id = world.start(&release, Purpose::Deploy).unwrap();
        let affected = last(&mut projections, &world);
        assert_eq!((affected.rollouts, affected.scheduler), (BTreeMap::from([(id, true)]), false));

        let build = world.request(2);
        let affected = last(&mut projections, &world);
        assert_eq!((affected.builds, affected.scheduler), (BTreeMap::from([(build, true)]), true));
        assert!(affected.rollouts.is_empty(), "a build wakes no rollout");

        world.ok(EnvironmentAction::Freeze { name: name("production"), why: "holiday".into() });
        assert_eq!(last(&mut projections, &world).rollouts, BTreeMap::from([(id, true)]));
        world.connect(1, &RoaringBitmap::from([0, 1]));
        let affected = last(&mut projections, &world);
        assert_eq!(
            (affected.presence, affected.rollouts),
            (RoaringBitmap::from([2, 3]), BTreeMap::from([(id, true)]))
        );

        world.ok(RolloutAction::Abort { rollout: id, why: Some("no".into()) });
        assert_eq!(
            last(&mut projections, &world).rollouts.get(&id),
            Some(&false),
            "one that ended is not spawned again"
        );
    }
}

//! Reads what an agent needs to run a clone.

use swell_pipeline_file::Service;
use swell_records::{
    clone::{CloneRejection, DataClone},
    cluster::Cluster,
    data::Volume,
    gate::Gate,
    rejection::{Rejection, RuleError},
    release::{Artifact, Release, release_key},
    rollout::{Deployment, RolloutHead},
    secret::ReleaseSecrets,
    tables::{ReadTables, key},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, ReleaseId, ServiceName},
    subject::Subject,
};
use swell_wire::{
    clone::{Candidate, CloneOrders},
    data::VolumeOrders,
    desired::{DesiredRelease, DesiredService},
};

use crate::workload::{
    data::jobs,
    secret::access::{self, Granted},
    task::lifecycle::task_of_gate,
};

/// What the target of `clone` has to run.
///
/// # Errors
/// When one of its releases is gone.
pub fn orders_for<T: ReadTables>(tables: &T, clone: &DataClone) -> Result<CloneOrders, RuleError> {
    let environment = &clone.key.deployment.environment;
    let mut releases = Vec::new();
    for id in &clone.releases {
        releases.push(Loaded::of(tables, id, environment)?.desired());
    }
    let candidate = match candidate_of(tables, clone)? {
        Some(id) => Loaded::of(tables, &id, environment)?.candidate(),
        None => None,
    };
    let time_left = clone.expires_at.since(Cluster::load(tables)?.clock.now);
    Ok(CloneOrders { purpose: clone.purpose, time_left, releases, candidate })
}

/// The orders with which a clone's target stages its copy of `volume`. They have no job.
///
/// # Errors
/// When no release uses the volume.
pub fn volume_orders<T: ReadTables>(
    tables: &T,
    volume: &Volume,
) -> Result<VolumeOrders, RuleError> {
    let orders = jobs::orders_on(tables, volume, volume.home.index)?;
    Ok(VolumeOrders { job: None, transfer: None, wal: Vec::new(), ..orders })
}

/// The secrets of the release `id` in `clone`.
///
/// # Errors
/// When the clone does not run that release, or the release may not have one of its secrets.
pub fn secrets_for<T: ReadTables>(
    tables: &T,
    clone: &DataClone,
    id: &ReleaseId,
) -> Result<Vec<Granted>, RuleError> {
    let is_candidate = candidate_of(tables, clone)?.as_ref() == Some(id);
    if !is_candidate && !clone.releases.contains(id) {
        return Err(CloneRejection::NotWorker.into());
    }
    let environment = &clone.key.deployment.environment;
    let loaded = Loaded::of(tables, id, environment)?;
    let migration = if is_candidate { loaded.migration() } else { None };
    let migration = migration.map(|(_, settings)| settings);
    let services = loaded.release.file.service.values().chain(&migration);
    let record = ReleaseSecrets::load(tables, id)?;
    access::named_in(tables, &loaded.release, &record, environment, services)
}

/// The release that `clone` rehearses.
fn candidate_of<T: ReadTables>(
    tables: &T,
    clone: &DataClone,
) -> Result<Option<ReleaseId>, RuleError> {
    let Some(id) = clone.rollout() else { return Ok(None) };
    Ok(tables.get::<RolloutHead>(&key(id.0))?.map(|rollout| rollout.release))
}

/// A release, with the deployment that it runs in.
struct Loaded {
    deployment: Deployment,
    release: Release,
    artifact: Artifact,
}

impl Loaded {
    fn of<T: ReadTables>(
        tables: &T,
        id: &ReleaseId,
        environment: &EnvironmentName,
    ) -> Result<Self, RuleError> {
        let missing = || Rejection::NotFound(Subject::Release(id.clone()));
        let release: Release = tables.get(&release_key(id))?.ok_or_else(missing)?;
        let artifact = tables.get(&key(release.artifact.hex().as_str()))?.ok_or_else(missing)?;
        let deployment = Deployment::load(tables, &DeploymentId::new(&id.pipeline, environment))?;
        Ok(Self { deployment, release, artifact })
    }

    fn desired(&self) -> DesiredRelease {
        DesiredRelease::new(&self.deployment, &self.release, &self.artifact)
    }

    /// The name of the migration, and its settings as those of a service.
    fn migration(&self) -> Option<(ServiceName, Service)> {
        let environment = &self.deployment.environment;
        let (name, task) = task_of_gate(&self.release, environment, Gate::Before)?;
        Some((name.parse().ok()?, self.release.file.task_as_service(&task, environment)))
    }

    fn candidate(&self) -> Option<Candidate> {
        let Self { deployment, release, artifact } = self;
        let (_, task) = task_of_gate(release, &deployment.environment, Gate::Before)?;
        let (name, settings) = self.migration()?;
        let inherited = release.file.service_of_task(&task).unwrap_or(&name);
        let service = DesiredService::of(deployment, release, inherited, settings);
        let migration = DesiredRelease {
            services: [(name, service)].into(),
            ..DesiredRelease::without_services(&deployment.environment, release, artifact)
        };
        Some(Candidate { release: self.desired(), migration, timeout: task.timeout })
    }
}

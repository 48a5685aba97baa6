//! Compares the accessories that run with those that a release of the application defines.

use std::collections::{BTreeMap, BTreeSet};

use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::connected,
    health::HealthState,
    rejection::RuleError,
    release::{Release, release_key},
    rollout::{Deployment, RolloutHead, accessories_of, deployments_with_accessories},
    secret::ReleaseSecrets,
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::{DeploymentId, PipelineName, RolloutId, SecretName, ServiceName};

use crate::{
    context::invalid, monitoring::health::DeploymentHealth, workload::secret::lookup::Candidates,
};

/// One accessory in one environment.
#[derive(Debug, Clone)]
pub struct AccessoryStatus {
    pub deployment: Deployment,
    pub standing: Standing,
}

/// How an accessory relates to its definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    Current,
    /// It runs with another definition, or with older secrets.
    Pending(Changes),
    /// This rollout starts or changes it, or waits to.
    Applying(RolloutId),
    /// It is defined, and does not run.
    Stopped,
    /// It runs, and the application does not define it.
    Unused,
    /// A restored cluster does not know what it runs, or what its application defines.
    Unknown,
}

/// What applying a definition would change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// Keys of the pipeline file.
    pub keys: BTreeSet<String>,
    /// Secrets that have another version now.
    pub secrets: BTreeSet<SecretName>,
}

/// The accessories of `pipeline` that run or should run, by environment and name.
pub fn statuses<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Vec<AccessoryStatus>, TablesError> {
    let deployments = deployments_with_accessories(tables, pipeline)?;
    let owners = BTreeSet::from_iter(deployments.iter().map(|one| one.id().owner()));

    let mut all = Vec::new();
    for id in owners {
        let owner = Deployment::load(tables, &id)?;
        let file = defining_release(tables, &owner)?.map(|release| release.file);
        for mut status in compare(tables, &id, &file.unwrap_or_default())? {
            if owner.is_detached() && status.standing == Standing::Unused {
                status.standing = Standing::Unknown;
            }
            all.push(status);
        }
    }
    Ok(all)
}

/// Compares the accessories of `owner` with their definitions in `file`.
pub fn compare<T: ReadTables>(
    tables: &T,
    owner: &DeploymentId,
    file: &PipelineFile,
) -> Result<Vec<AccessoryStatus>, TablesError> {
    let mut deployments = BTreeMap::new();
    for name in file.accessory.keys().filter_map(|name| owner.pipeline.with_accessory(name).ok()) {
        deployments.insert(name.clone(), Deployment::new(owner.environment.clone(), name));
    }
    for stored in accessories_of(tables, owner)? {
        let is_active = stored.is_in_use() || stored.next.is_some();
        if is_active || deployments.contains_key(&stored.pipeline) {
            deployments.insert(stored.pipeline.clone(), stored);
        }
    }

    let mut all = Vec::new();
    for deployment in deployments.into_values() {
        let standing = standing(tables, &deployment, file)?;
        all.push(AccessoryStatus { deployment, standing });
    }
    Ok(all)
}

/// The release whose file defines the accessories of `owner`: the stable one. Before the first
/// deploy has succeeded, it is the release that was last requested.
pub(crate) fn defining_release<T: ReadTables>(
    tables: &T,
    owner: &Deployment,
) -> Result<Option<Release>, TablesError> {
    let id = match (&owner.stable, owner.next.or(owner.rollout)) {
        (Some(stable), _) => Some(stable.clone()),
        (None, Some(open)) => tables.get::<RolloutHead>(&key(open.0))?.map(|head| head.release),
        (None, None) if owner.is_detached() => None,
        (None, None) => owner.history.first().map(|past| past.release.clone()),
    };
    id.map_or(Ok(None), |id| tables.get(&release_key(&id)))
}

/// Whether a detached accessory has to wait for the first deploy of its application, whose newest
/// definition the restored cluster may lack. One that does not serve cannot wait, because that
/// deploy waits for it.
pub(crate) fn awaits_owner<T: ReadTables>(
    tables: &T,
    accessory: &Deployment,
) -> Result<bool, TablesError> {
    let id = accessory.id();
    if !id.pipeline.is_accessory() || !Deployment::load(tables, &id.owner())?.is_detached() {
        return Ok(false);
    }
    let state = DeploymentHealth::of(tables, accessory, &connected(tables)?)?.state();
    Ok(!matches!(state, HealthState::Stopped | HealthState::Down | HealthState::Degraded))
}

/// Reads the deployment of the accessory `name`, which is new if the accessory never ran.
pub(crate) fn deployment_of<T: ReadTables>(
    tables: &T,
    owner: &DeploymentId,
    name: &ServiceName,
) -> Result<Deployment, RuleError> {
    let pipeline = owner.pipeline.with_accessory(name);
    let pipeline = pipeline.map_err(|error| invalid("accessory", error.to_string()))?;
    Ok(Deployment::load(tables, &DeploymentId::new(&pipeline, &owner.environment))?)
}

/// Compares `accessory` with its definition in the application's `file`.
pub(crate) fn standing<T: ReadTables>(
    tables: &T,
    accessory: &Deployment,
    file: &PipelineFile,
) -> Result<Standing, TablesError> {
    if let Some(rollout) = accessory.open_rollouts().next() {
        return Ok(Standing::Applying(rollout));
    }
    if accessory.is_detached() {
        return Ok(Standing::Unknown);
    }
    let Some(stable) = &accessory.stable else { return Ok(Standing::Stopped) };
    let Some(running) = tables.get::<Release>(&release_key(stable))? else {
        return Ok(Standing::Unknown);
    };

    let environment = &accessory.environment;
    let name = accessory.pipeline.accessory();
    let Some(defined) = name.and_then(|name| file.of_accessory(&name, environment)) else {
        return Ok(Standing::Unused);
    };

    let mut changes = Changes { keys: running.file.changed_keys(&defined), ..Changes::default() };
    let pins = ReleaseSecrets::load(tables, stable)?.pins.remove(environment);
    for (id, version) in pins.unwrap_or_default() {
        let candidates = Candidates::load(tables, Some(&accessory.pipeline), id.name.as_str())?;
        let current = candidates.current(Some(environment));
        if !current.is_some_and(|current| current.is(Some((&id, version)))) {
            changes.secrets.insert(id.name);
        }
    }
    Ok(if changes == Changes::default() { Standing::Current } else { Standing::Pending(changes) })
}

//! Refuses the commands that an accessory does not take, and the starts after which an empty
//! database would be called healthy.

use swell_pipeline_file::Service;
use swell_records::{
    accessory::{AccessoryRejection, DataDoubt},
    command::Action,
    fleet::EnvironmentAction,
    pipeline::PipelineAction,
    placement::PlacementAction,
    rejection::RuleError,
    release::{Release, release_key},
    rollout::{Deployment, Purpose, RolloutAction, accessories_of},
    secret::SecretAction,
    tables::{ReadTables, TablesError},
};
use swell_values::{
    ids::{DeploymentId, ServiceName},
    secret::SecretId,
};

/// Refuses an action that would make a pipeline of an accessory, or change it without its file.
pub(crate) fn check_action(action: &Action) -> Result<(), RuleError> {
    let pipeline = match action {
        Action::Pipeline(
            PipelineAction::Create { name, .. } | PipelineAction::Rename { to: name, .. },
        )
        | Action::Environment(EnvironmentAction::RotateSecret { pipeline: name, .. })
        | Action::Secret(SecretAction::Set { id: SecretId { pipeline: Some(name), .. }, .. }) => {
            name
        }
        Action::Rollout(
            RolloutAction::Create { release, purpose: Purpose::Deploy, .. }
            | RolloutAction::Reconfigure { release, .. },
        ) => &release.pipeline,
        Action::Placement(PlacementAction::Scale { deployment, .. }) => &deployment.pipeline,
        _ => return Ok(()),
    };

    if pipeline.is_accessory() {
        return Err(AccessoryRejection::NoPipeline(pipeline.clone()).into());
    }
    Ok(())
}

/// Refuses a release that turns a running accessory into a service, which would start empty.
pub(super) fn check_service_names<T: ReadTables>(
    tables: &T,
    owner: &DeploymentId,
    release: &Release,
) -> Result<(), RuleError> {
    for accessory in accessories_of(tables, owner)? {
        let name = accessory.pipeline.accessory();
        if accessory.is_in_use() && name.is_some_and(|it| release.file.service.contains_key(&it)) {
            return Err(AccessoryRejection::NameInUse(accessory.id()).into());
        }
    }
    Ok(())
}

/// Refuses to give `accessory` its definition in `source`, if that seems to leave its data behind.
pub(crate) fn check_data<T: ReadTables>(
    tables: &T,
    accessory: &Deployment,
    name: &ServiceName,
    source: &Release,
) -> Result<(), RuleError> {
    let Some(defined) = source.file.accessory.get(name) else { return Ok(()) };
    let used = used_directories(tables, accessory, name)?;

    let doubt = if !used.is_empty() {
        dropped_directory(used, defined)
    } else if defined.data.is_empty() || accessory.is_in_use() {
        None
    } else {
        data_elsewhere(tables, &accessory.id().owner(), source)?
    };

    let Some(doubt) = doubt else { return Ok(()) };
    let release = source.id.clone();
    Err(AccessoryRejection::StartsEmpty { accessory: accessory.id(), release, doubt }.into())
}

/// The directories that a service has now. Without a release, all from which it has ever served.
fn used_directories<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
) -> Result<Vec<String>, TablesError> {
    if let Some(stable) = &deployment.as_recorded().stable
        && let Some(mut release) = tables.get::<Release>(&release_key(stable))?
    {
        return Ok(release.file.service.remove(service).unwrap_or_default().data);
    }

    let Some(data) = deployment.placement.data.get(service) else { return Ok(Vec::new()) };
    Ok(data.groups.iter().flat_map(|(binding, _)| &binding.existing).cloned().collect())
}

fn dropped_directory(used: Vec<String>, defined: &Service) -> Option<DataDoubt> {
    used.into_iter().find(|directory| !defined.data.contains(directory)).map(DataDoubt::Directory)
}

/// Looks for the data of a new accessory under a name that `source` has given up.
fn data_elsewhere<T: ReadTables>(
    tables: &T,
    owner: &DeploymentId,
    source: &Release,
) -> Result<Option<DataDoubt>, TablesError> {
    let application = Deployment::load(tables, owner)?;
    if application.is_detached() {
        return Ok(Some(DataDoubt::Restored));
    }

    for deployment in accessories_of(tables, owner)?.into_iter().chain([application]) {
        let file = &source.file;
        let defined =
            if deployment.pipeline.is_accessory() { &file.accessory } else { &file.service };
        for name in deployment.placement.data.keys().filter(|name| !defined.contains_key(*name)) {
            if !used_directories(tables, &deployment, name)?.is_empty() {
                return Ok(Some(DataDoubt::Predecessor(name.clone())));
            }
        }
    }
    Ok(None)
}

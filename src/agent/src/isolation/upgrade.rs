//! Takes over a data directory of version 0.1.0, without touching its instances. Blocking.

use std::{collections::BTreeMap, path::Path};

use serde::Deserialize;

use super::bound_data::BoundData;
use crate::{
    config::options::AgentError,
    state::{
        data_folder::{MAGIC, names_in},
        journal::Journal,
        layout::Layout,
    },
};
use swell_sandbox::shim::reap;
use swell_system::{
    checksummed_file::{self, Error},
    files::failed,
    removal::remove_tree,
};
use swell_values::ids::{DeploymentId, EnvironmentName, PipelineName};

/// The desired state of version 0.1.0. It lists the services of all targets, so it is not followed.
#[derive(Deserialize)]
struct FormerDesired {
    deployments: BTreeMap<PipelineName, FormerRelease>,
}

#[derive(Deserialize)]
struct FormerRelease {
    environment: EnvironmentName,
}

fn former_desired(data_dir: &Path) -> Option<FormerDesired> {
    checksummed_file::load(&data_dir.join("desired"), MAGIC).ok().flatten()
}

/// Fills in the heirs of `layout`. Each directory of version 0.1.0 goes to the environment that it
/// ran for, and `data` remembers the data of its instances.
///
/// # Errors
/// When the data directory cannot be read. A full disk is no error: the next start repeats this.
pub(crate) fn find_heirs(layout: &mut Layout, data: &BoundData) -> Result<(), AgentError> {
    let path = layout.data_dir.join("heirs");
    layout.heirs = checksummed_file::load(&path, MAGIC)?.unwrap_or_default();
    let known = layout.heirs.len();

    for name in names_in(&layout.data_dir.join("pipelines"))? {
        if let Ok(pipeline) = name.parse::<PipelineName>()
            && !layout.heirs.contains_key(&pipeline)
        {
            find_heir(layout, data, &pipeline)?;
        }
    }

    if layout.heirs.len() > known
        && let Err(error) =
            data.save().and_then(|()| checksummed_file::save(&path, MAGIC, &layout.heirs))
    {
        tracing::error!(%error, "failed to record the upgrade of the data directory");
        return Ok(());
    }

    if former_desired(&layout.data_dir).is_some_and(|desired| !desired.deployments.is_empty()) {
        let desired = layout.data_dir.join("desired");
        std::fs::remove_file(&desired).map_err(failed("remove", &desired))?;
    }
    Ok(())
}

fn find_heir(
    layout: &mut Layout,
    data: &BoundData,
    pipeline: &PipelineName,
) -> Result<(), AgentError> {
    let folder = layout.folder_named(pipeline.as_str());
    let journal = match checksummed_file::load::<Journal>(&folder.join("journal"), MAGIC) {
        Err(Error::Damaged { .. }) => Journal::default(),
        loaded => loaded?.unwrap_or_default(),
    };

    let active = journal.active.as_ref().map(|active| active.environment.clone());
    let started = journal.instances.first().map(|instance| instance.environment.clone());
    let desired =
        || Some(former_desired(&layout.data_dir)?.deployments.remove(pipeline)?.environment);
    let Some(environment) = active.or(started).or_else(desired) else { return clear(&folder) };

    let id = DeploymentId::new(pipeline, &environment);
    tracing::info!(deployment = %id, "took over the directories of version 0.1.0");
    layout.heirs.insert(pipeline.clone(), environment);
    for instance in &journal.instances {
        data.adopt(&id, &layout.data(&id), instance);
    }
    Ok(())
}

/// Removes the directory of a pipeline that has no instances and is not desired.
fn clear(folder: &Path) -> Result<(), AgentError> {
    let shims = folder.join("instances");
    for name in names_in(&shims)? {
        if let Err(error) = reap(&shims.join(name)) {
            tracing::warn!(%error, "failed to end a process that no journal records");
            return Ok(());
        }
    }
    Ok(remove_tree(folder).map_err(failed("remove", folder))?)
}

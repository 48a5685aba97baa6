//! Finds the deployments of a pipeline or an environment. Knows nothing of how they change.

use roaring::RoaringBitmap;

use crate::{
    command::EnvironmentAction,
    fleet::members,
    ids::{EnvironmentName, PipelineName},
    rollout::{Deployment, DeploymentByPipeline, deployment_key},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
    units::Timestamp,
};

pub(crate) fn deployments_in<T: ReadTables>(tables: &T, environment: &EnvironmentName) -> Result<Vec<Deployment>, TablesError> {
    tables.scan(&Scan::prefix(key(environment.as_str())), SCAN_RECORDS_MAX)
}

pub(crate) fn deployments_of<T: ReadTables>(tables: &T, pipeline: &PipelineName) -> Result<Vec<Deployment>, TablesError> {
    let places: Vec<DeploymentByPipeline> = tables.scan(&Scan::prefix(key(pipeline.as_str())), SCAN_RECORDS_MAX)?;
    places.iter().filter_map(|place| tables.get(&deployment_key(&place.environment, pipeline)).transpose()).collect()
}

/// The members of all environments that run `pipeline`.
pub(crate) fn deployed_targets<T: ReadTables>(tables: &T, pipeline: &PipelineName) -> Result<RoaringBitmap, TablesError> {
    let mut targets = RoaringBitmap::new();
    for deployment in deployments_of(tables, pipeline)?.into_iter().filter(Deployment::is_in_use) {
        targets |= members(tables, &deployment.environment)?;
    }
    Ok(targets)
}

/// The command that stops the warm release of `pipeline` that is due first, with its time. None if no environment keeps one.
///
/// # Errors
/// When state cannot be read.
pub fn next_warm_stop<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Option<(Timestamp, EnvironmentAction)>, TablesError> {
    let stop = |Deployment { environment: name, pipeline, split, .. }| {
        let split = split?;
        Some((split.warm_until()?, EnvironmentAction::StopWarmRelease { name, pipeline, rollout: split.rollout }))
    };
    Ok(deployments_of(tables, pipeline)?.into_iter().filter_map(stop).min_by_key(|(at, _)| *at))
}

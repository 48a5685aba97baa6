//! Reads the deployments of a pipeline or an environment.

use swell_values::ids::{EnvironmentName, PipelineName};

use super::{Deployment, DeploymentByPipeline, deployment_key};
use crate::tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key};

/// The deployments of an environment, up to [`SCAN_RECORDS_MAX`].
pub fn deployments_in<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
) -> Result<Vec<Deployment>, TablesError> {
    tables.scan(&Scan::prefix(key(environment.as_str())), SCAN_RECORDS_MAX)
}

/// The deployments of `pipeline`, by environment.
///
/// # Errors
/// When state cannot be read.
pub fn deployments_of<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Vec<Deployment>, TablesError> {
    let places: Vec<DeploymentByPipeline> =
        tables.scan(&Scan::prefix(key(pipeline.as_str())), SCAN_RECORDS_MAX)?;
    places
        .iter()
        .filter_map(|place| tables.get(&deployment_key(&place.environment, pipeline)).transpose())
        .collect()
}

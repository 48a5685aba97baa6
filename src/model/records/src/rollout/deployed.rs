//! Reads the deployments of a pipeline or an environment.

use swell_values::ids::{ACCESSORY_SEPARATOR, DeploymentId, EnvironmentName, PipelineName};

use super::{Deployment, DeploymentByPipeline, deployment_key};
use crate::tables::{Key, KeyPart, ReadTables, Record, SCAN_RECORDS_MAX, Scan, TablesError, key};

/// The deployments of an environment, up to [`SCAN_RECORDS_MAX`].
pub fn deployments_in<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
) -> Result<Vec<Deployment>, TablesError> {
    tables.scan(&Scan::prefix(key(environment.as_str())), SCAN_RECORDS_MAX)
}

/// The deployments of `pipeline`, by environment.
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

/// The deployments of `pipeline`, and then those of its accessories.
pub fn deployments_with_accessories<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Vec<Deployment>, TablesError> {
    let mut all = deployments_of(tables, pipeline)?;
    let places: Vec<DeploymentByPipeline> =
        records_of_accessories(tables, &Key::all(), pipeline, SCAN_RECORDS_MAX)?;
    for place in places {
        all.extend(tables.get::<Deployment>(&deployment_key(&place.environment, &place.pipeline))?);
    }
    Ok(all)
}

/// The deployments of the accessories of `owner`, including those that no longer run.
pub fn accessories_of<T: ReadTables>(
    tables: &T,
    owner: &DeploymentId,
) -> Result<Vec<Deployment>, TablesError> {
    let environment = key(owner.environment.as_str());
    records_of_accessories(tables, &environment, &owner.pipeline, SCAN_RECORDS_MAX)
}

/// The first `limit` records whose keys have, after `prefix`, the name of an accessory of `owner`.
/// Those keys are adjacent, so only one other record is read.
pub fn records_of_accessories<R: Record, T: ReadTables>(
    tables: &T,
    prefix: &Key,
    owner: &PipelineName,
    limit: usize,
) -> Result<Vec<R>, TablesError> {
    let start = format!("{owner}{ACCESSORY_SEPARATOR}");
    let mut scan = Scan::prefix(prefix.clone()).after(prefix.clone().then(start.as_str()));
    let mut found = Vec::new();

    while found.len() < limit
        && let Some(record) = tables.scan::<R>(&scan, 1)?.pop()
    {
        let key = record.key();
        match key.0.get(prefix.0.len()) {
            Some(KeyPart::Text(name)) if name.starts_with(&start) => found.push(record),
            _ => break,
        }
        scan = scan.after(key);
    }
    Ok(found)
}

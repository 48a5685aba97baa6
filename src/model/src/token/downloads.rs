//! Decides who may download an artifact: an agent only those of pipelines that are deployed to its
//! environments.

use roaring::RoaringBitmap;

use super::grant::Grant;
use crate::{
    digest::Digest,
    fleet::{Environment, Target, TargetByName, connected_of, is_cache, is_member},
    ids::{EnvironmentName, TargetName},
    principal::Role,
    release::{Artifact, Release, release_key},
    rollout::{Deployment, DeploymentByPipeline, RolloutHead, deployment_key},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, TablesError, key},
};

/// The number of the target for which the holder of `grant` may fetch. The name is not enough: any
/// joiner can take that of a target whose token was revoked, and without a session it never says
/// the labels that would take the target out of its environments.
pub fn target_of<T: ReadTables>(tables: &T, grant: &Grant) -> Result<Option<u32>, TablesError> {
    let Some(granted) = &grant.target else { return Ok(None) };
    let Some(TargetByName { index, .. }) = tables.get(&key(grant.name.as_str()))? else {
        return Ok(None);
    };
    let target: Option<Target> = tables.get(&key(index))?;
    Ok(target.is_some_and(|target| target.info.labels == granted.labels).then_some(index))
}

/// Whether the holder of `grant`, whose role may download artifacts, may download this one.
///
/// # Errors
/// When state cannot be read.
pub fn may_download<T: ReadTables>(
    tables: &T,
    grant: &Grant,
    artifact: &Artifact,
) -> Result<bool, TablesError> {
    if grant.role != Role::Agent {
        return Ok(true);
    }
    target_of(tables, grant)?
        .map_or(Ok(false), |index| is_deployed_to(tables, index, artifact, |_| Ok(true)))
}

/// Whether the holder of `grant` may download an artifact for the target `reader`, which has proved
/// `key` to it. The holder must be a cache in the reader's region. The reader must be connected,
/// which an agent whose token was revoked is not. And its environment must need the artifact, so
/// that no reader can fill the cache with old ones.
///
/// # Errors
/// When state cannot be read.
pub fn may_download_for<T: ReadTables>(
    tables: &T,
    grant: &Grant,
    (reader, proved_key): (&TargetName, Digest),
    artifact: &Artifact,
) -> Result<bool, TablesError> {
    let Some(cache) = grant.target.as_ref().filter(|target| is_cache(&target.labels)) else {
        return Ok(false);
    };
    let Some(TargetByName { index, .. }) = tables.get(&key(reader.as_str()))? else {
        return Ok(false);
    };
    let Some(Target { info, .. }) = tables.get(&key(index))? else { return Ok(false) };
    let is_needed_in = |environment: &EnvironmentName| {
        let deployment = tables.get(&deployment_key(environment, &artifact.pipeline))?;
        deployment.map_or(Ok(false), |deployment| needs(tables, &deployment, artifact))
    };
    Ok(info.region == cache.region
        && info.peer.is_some_and(|peer| peer.key == proved_key)
        && !connected_of(tables, &RoaringBitmap::from([index]))?.is_empty()
        && is_deployed_to(tables, index, artifact, is_needed_in)?)
}

/// Whether an environment of the target `index` runs the artifact's pipeline and `counts`, or needs
/// the artifact.
fn is_deployed_to<T: ReadTables>(
    tables: &T,
    index: u32,
    artifact: &Artifact,
    counts: impl Fn(&EnvironmentName) -> Result<bool, TablesError>,
) -> Result<bool, TablesError> {
    for deployed in tables.scan::<DeploymentByPipeline>(
        &Scan::prefix(key(artifact.pipeline.as_str())),
        SCAN_RECORDS_MAX,
    )? {
        if is_member(tables, &deployed.environment, index)? && counts(&deployed.environment)? {
            return Ok(true);
        }
    }
    // An artifact names only the pipeline that built it first. Another may have built the same
    // bytes.
    for Environment { name, .. } in tables.scan(&Scan::all(), SCAN_RECORDS_MAX)? {
        if !is_member(tables, &name, index)? {
            continue;
        }
        for deployment in tables.scan(&Scan::prefix(key(name.as_str())), SCAN_RECORDS_MAX)? {
            if needs(tables, &deployment, artifact)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Whether a release that `deployment` runs, moves to or may go back to has the artifact.
fn needs<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    artifact: &Artifact,
) -> Result<bool, TablesError> {
    let mut releases = deployment.uses().needed;
    for id in deployment.open_rollouts() {
        releases.extend(
            tables
                .get::<RolloutHead>(&key(id.0))?
                .into_iter()
                .flat_map(|rollout| rollout.uses().needed),
        );
    }
    for id in &releases {
        if tables
            .get::<Release>(&release_key(id))?
            .is_some_and(|release| release.artifacts().contains(&artifact.digest))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

//! Decides who may download an artifact. An agent may download only artifacts of pipelines that are
//! deployed to its environments.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{Environment, Target, TargetByName, connected_of, is_cache, is_member, target_of},
    release::{Artifact, Release, release_key},
    rollout::{Deployment, DeploymentByPipeline, RolloutHead, deployment_key},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, TablesError, key},
    token::Grant,
};
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, TargetName},
    principal::Role,
};

/// Whether the holder of `grant`, whose role may download artifacts, may download this one.
pub fn may_download<T: ReadTables>(
    tables: &T,
    grant: &Grant,
    artifact: &Artifact,
) -> Result<bool, TablesError> {
    if grant.role != Role::Agent {
        return Ok(true);
    }
    match target_of(tables, grant)? {
        Some(index) => is_deployed_to(tables, index, artifact, |_| Ok(true)),
        None => Ok(false),
    }
}

/// Whether the holder of `grant` may download an artifact on behalf of the target `reader`, which
/// has proved possession of `proved_key` to the holder. Three conditions apply:
///
/// - The holder must be a regional cache in the reader's region.
/// - The reader must be connected. This excludes an agent whose token was revoked.
/// - The reader's environment must need the artifact, so that no reader can fill the cache with old
///   artifacts.
pub fn may_download_for<T: ReadTables>(
    tables: &T,
    grant: &Grant,
    reader: &TargetName,
    proved_key: Digest,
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
        match deployment {
            Some(deployment) => needs(tables, &deployment, artifact),
            None => Ok(false),
        }
    };
    Ok(info.region == cache.region
        && info.peer.is_some_and(|peer| peer.key == proved_key)
        && !connected_of(tables, &RoaringBitmap::from([index]))?.is_empty()
        && is_deployed_to(tables, index, artifact, is_needed_in)?)
}

/// Whether the target `index` is a member of an environment that qualifies for the artifact. An
/// environment qualifies if it runs the artifact's pipeline and `counts` returns true for it, or if
/// one of its deployments needs the artifact.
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

    // An artifact records only the pipeline that built it first. Another pipeline may have built
    // the same bytes.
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

/// Whether the artifact belongs to a release that `deployment` runs, is rolling out, or may roll
/// back to.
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
            .is_some_and(|release| release.delivered().contains(&artifact.digest))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

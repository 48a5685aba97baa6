//! Decides who may download an artifact: an agent only those of pipelines that are deployed to its environments.

use crate::{
    fleet::{Environment, TargetByName, is_member},
    principal::{Principal, Role},
    release::{Artifact, Release, release_key},
    rollout::{Deployment, DeploymentByPipeline, RolloutHead},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, TablesError, key},
};

/// Whether `principal`, whose role may download artifacts, may download this one.
///
/// # Errors
/// When state cannot be read.
pub fn may_download<T: ReadTables>(tables: &T, principal: &Principal, artifact: &Artifact) -> Result<bool, TablesError> {
    if principal.role != Role::Agent {
        return Ok(true);
    }
    let Some(TargetByName { index, .. }) = tables.get(&key(principal.name.as_str()))? else { return Ok(false) };
    for deployed in tables.scan::<DeploymentByPipeline>(&Scan::prefix(key(artifact.pipeline.as_str())), SCAN_RECORDS_MAX)? {
        if is_member(tables, &deployed.environment, index)? {
            return Ok(true);
        }
    }
    // An artifact names only the pipeline that built it first. Another may have built the same bytes.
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
fn needs<T: ReadTables>(tables: &T, deployment: &Deployment, artifact: &Artifact) -> Result<bool, TablesError> {
    let mut releases = deployment.uses().needed;
    for id in deployment.open_rollouts() {
        releases.extend(tables.get::<RolloutHead>(&key(id.0))?.into_iter().flat_map(|rollout| rollout.uses().needed));
    }
    for id in &releases {
        if tables.get::<Release>(&release_key(id))?.is_some_and(|release| release.artifact == artifact.digest) {
            return Ok(true);
        }
    }
    Ok(false)
}

//! Recognizes releases by their content, so that a copy is never "the previous release", and never
//! escapes a quarantine.

use swell_records::{
    protection::ProtectionRejection,
    rejection::RuleError,
    release::{Release, release_key},
    release_content::ReleaseContent,
    rollout::Deployment,
    secret::ReleaseSecrets,
    tables::{ReadTables, TablesError},
};
use swell_values::ids::ReleaseId;

use crate::workload::secret::versions;

/// Marks the earlier deploys of copies of `release`, so that rollbacks and retention skip them. The
/// stable release is never marked.
pub(crate) fn mark_duplicates<T: ReadTables>(
    tables: &T,
    deployment: &mut Deployment,
    release: &ReleaseId,
) -> Result<(), TablesError> {
    let environment = &deployment.environment;
    let Some(content) = ReleaseContent::load(tables, release, environment)? else { return Ok(()) };
    for past in &mut deployment.history {
        let is_stable = deployment.stable.as_ref() == Some(&past.release);
        if past.is_distinct_deploy() && past.release != *release && !is_stable {
            past.is_duplicate = content.is_of(tables, &past.release, environment)?;
        }
    }
    Ok(())
}

/// The quarantined release of `deployment` that `release` is, or is a copy of.
///
/// A copy with another `[deploy]` section gets a new chance, because a wrong gate or a missing
/// migration may have been the fault. So does content that is known to be good there.
pub(crate) fn quarantined_original<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
) -> Result<Option<ReleaseId>, TablesError> {
    if deployment.is_quarantined(&release.id) {
        return Ok(Some(release.id.clone()));
    }

    let environment = &deployment.environment;
    for quarantined in &deployment.quarantined {
        let Some(other) = tables.get::<Release>(&release_key(&quarantined.release))? else {
            continue;
        };
        if other.artifact != release.artifact
            || other.file.deploy_to(environment) != release.file.deploy_to(environment)
        {
            continue;
        }

        let content = expected_content(tables, deployment, release)?;
        if content.is_of(tables, &other.id, environment)?
            && !is_known_good(tables, deployment, &content)?
        {
            return Ok(Some(other.id));
        }
    }
    Ok(None)
}

/// Rejects a rollback to a copy of the stable release, unless it ends a running rollout or returns
/// to warm instances, which may be in a better state.
pub(crate) fn check_rollback<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
) -> Result<(), RuleError> {
    let Some(stable) = deployment.stable.clone() else { return Ok(()) };
    let is_warm = deployment.split.as_ref().is_some_and(|split| split.old == release.id);
    if is_warm || deployment.rollout.is_some() {
        return Ok(());
    }

    let content = expected_content(tables, deployment, release)?;
    if content.is_of(tables, &stable, &deployment.environment)? {
        let release = release.id.clone();
        return Err(ProtectionRejection::RollbackToCopy { release, stable }.into());
    }
    Ok(())
}

fn is_known_good<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    content: &ReleaseContent,
) -> Result<bool, TablesError> {
    for id in deployment.rollback_candidates() {
        if !deployment.is_quarantined(id) && content.is_of(tables, id, &deployment.environment)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The content of `release`, with the secret versions that it has pinned or else would pin.
fn expected_content<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
) -> Result<ReleaseContent, TablesError> {
    let environment = &deployment.environment;
    let mut secrets = ReleaseSecrets::load(tables, &release.id)?;
    if !secrets.pins.contains_key(environment) {
        match versions::decide(tables, release, environment, Some(deployment), Default::default()) {
            Ok(Some((decided, _))) => secrets = decided,
            Ok(None) | Err(RuleError::Rejected(_)) => {}
            Err(RuleError::Tables(error)) => return Err(error),
        }
    }
    Ok(ReleaseContent::new(release.clone(), secrets, environment))
}

//! Finds a stable release that is too large to be sent, as version 0.2.0 could store it. Agents of
//! that version only keep trying to fetch its stand-in, so their reports do not show the cause.

use swell_pipeline_file::Oversize;
use swell_records::{
    health::HealthState,
    release::{Release, release_key},
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};

use super::health::DeploymentHealth;

/// The size of the stable release, if that is why `deployment` is not healthy, and no rollout is
/// replacing the release.
pub fn of_stable<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Option<Oversize>, TablesError> {
    let Some(stable) = &deployment.stable else { return Ok(None) };
    if health.state() == HealthState::Healthy || deployment.running_rollout().is_some() {
        return Ok(None);
    }
    let Some(release) = tables.get::<Release>(&release_key(stable))? else { return Ok(None) };
    Ok(release.file.check_size_in(&deployment.environment).err())
}

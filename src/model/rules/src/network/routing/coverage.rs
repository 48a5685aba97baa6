//! Decides whether users can be expected to reach a deployment through a gateway.

use swell_records::{
    fleet::RegisteredGateway,
    release::{Release, release_key},
    rollout::Deployment,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError},
};
use swell_values::service::ServiceKey;

/// Whether an HTTP service of `deployment` has gateways, of which none is connected. A service for
/// which no gateway is listed needs none.
pub(crate) fn lacks_gateway<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<bool, TablesError> {
    if deployment.pipeline.is_accessory() {
        return Ok(false);
    }

    let recorded = deployment.detached.as_ref().and_then(|detached| detached.stable.as_ref());
    let Some(stable) = deployment.stable.as_ref().or(recorded) else { return Ok(false) };
    let gateways: Vec<RegisteredGateway> = tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?;
    if gateways.iter().all(RegisteredGateway::is_connected) {
        return Ok(false);
    }

    let Some(release) = tables.get::<Release>(&release_key(stable))? else { return Ok(false) };
    for (name, _) in release.file.service.iter().filter(|(_, service)| service.speaks_http()) {
        let service = ServiceKey {
            pipeline: deployment.pipeline.clone(),
            environment: deployment.environment.clone(),
            service: name.clone(),
        };
        let own: Vec<_> = gateways.iter().filter(|one| one.serves.contains(&service)).collect();
        if !own.is_empty() && !own.iter().any(|gateway| gateway.is_connected()) {
            return Ok(true);
        }
    }
    Ok(false)
}

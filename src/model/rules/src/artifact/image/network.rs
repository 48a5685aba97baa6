//! Decides what `network = "auto"`, the default for images, means in a new release.

use swell_pipeline_file::{PipelineFile, ServiceNetwork, Start};
use swell_records::{
    pipeline::Pipeline,
    release::{Release, release_key},
    tables::{ReadTables, TablesError},
};
use swell_values::ids::ServiceName;

/// Replaces each "auto" in `file` by the default of `pipeline`.
pub(super) fn resolve<T: ReadTables>(
    tables: &T,
    pipeline: &Pipeline,
    file: &mut PipelineFile,
) -> Result<(), TablesError> {
    for (name, service) in &mut file.service {
        if service.network != ServiceNetwork::Auto {
            continue;
        }
        service.network = if pipeline.keeps_host_network {
            ServiceNetwork::Host
        } else {
            ServiceNetwork::Private
        };

        // The default of `start` was chosen for a private network.
        if service.has_fixed_port() && !shared_its_port(tables, pipeline, name)? {
            service.start = Start::InPlace;
        }
    }
    Ok(())
}

/// Whether the service started beside its old instance despite a fixed port, in the newest release.
fn shared_its_port<T: ReadTables>(
    tables: &T,
    pipeline: &Pipeline,
    name: &ServiceName,
) -> Result<bool, TablesError> {
    let Some(id) = pipeline.newest_release() else { return Ok(false) };
    let Some(release) = tables.get::<Release>(&release_key(&id))? else { return Ok(false) };
    let service = release.file.service.get(name);
    Ok(service.is_some_and(|service| service.has_fixed_port() && service.start == Start::Beside))
}

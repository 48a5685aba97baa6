//! Keeps the images of existing pipelines on the host's network, also in their future releases.

use swell_records::{
    pipeline::Pipeline,
    tables::{Tables, TablesError},
};

use super::deployment_keys::for_each_record;

pub(super) fn convert<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    for_each_record(tables, |tables, pipeline: Pipeline| {
        tables.put(&Pipeline { keeps_host_network: true, ..pipeline })
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_pipeline_file::{PipelineFile, ServiceNetwork, Start};
    use swell_records::release::{Release, release_key};

    use super::*;
    use crate::testing::{FILE, World};

    fn released(world: &mut World, commit: u8, lines: &str) -> (ServiceNetwork, Start) {
        let text = format!("[service.web]\ncommand = ['x']\nports.http = 80\n{lines}");
        let id = world.release(commit, &PipelineFile::parse(&text).unwrap());
        let release: Release = world.get(release_key(&id));
        let service = release.file.service.values().next().unwrap();
        (service.network, service.start)
    }

    #[test]
    fn unchanged_file_keeps_its_meaning_in_an_old_pipeline() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let private = (ServiceNetwork::Private, Start::Beside);
        assert_eq!(released(&mut world, 1, "network = 'auto'"), private);

        convert(&mut world.tables).unwrap();

        assert_eq!(
            released(&mut world, 2, "network = 'auto'"),
            (ServiceNetwork::Host, Start::InPlace)
        );
        assert_eq!(released(&mut world, 3, "network = 'private'"), private);
        let shared_port = released(&mut world, 4, "start = 'beside'");
        assert_eq!(released(&mut world, 5, "network = 'auto'\nstart = 'beside'"), shared_port);
    }
}

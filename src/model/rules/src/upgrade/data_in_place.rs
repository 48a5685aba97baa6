//! Lets the services with `data` of stored releases start in place. Version 0.1.0 started them
//! beside their old instances by default, so two databases opened one directory. A service that
//! speaks HTTP stays as it is, because its users would notice the interruption.

use std::collections::BTreeSet;

use swell_pipeline_file::Start;
use swell_records::{
    release::Release,
    rollout::{OpenRollout, RolloutHead},
    tables::{Tables, TablesError, key},
};

use super::deployment_keys::for_each_record;

pub(super) fn convert<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    let mut changed = BTreeSet::new();
    for_each_record(tables, |tables, mut release: Release| {
        for service in release.file.service.values_mut() {
            if service.start == Start::Beside && !service.data.is_empty() && !service.speaks_http()
            {
                service.start = Start::InPlace;
                changed.insert(release.id.clone());
            }
        }
        if changed.contains(&release.id) { tables.put(&release) } else { Ok(()) }
    })?;

    // An open rollout now takes capacity away, so it must keep to `max_unavailable`.
    for_each_record(tables, |tables, open: OpenRollout| {
        let Some(mut head) = tables.get::<RolloutHead>(&key(open.rollout.0))? else {
            return Ok(());
        };
        if head.stable.iter().chain([&head.release]).any(|release| changed.contains(release)) {
            head.settings.in_place = true;
            head.settings.batched = true;
            tables.put(&head)?;
        }
        Ok(())
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_pipeline_file::PipelineFile;
    use swell_records::{release::release_key, rollout::Purpose};

    use super::*;
    use crate::testing::{FILE, World};

    #[test]
    fn database_starts_in_place_and_a_web_service_as_before() {
        let (mut world, _) = World::with_fleet(2, FILE);
        let same = "command = ['x']\ndata = ['state']\nstart = 'beside'";
        let text = format!("[service.db]\n{same}\n[service.web]\nports.http = 'auto'\n{same}");
        let id = world.release(1, &PipelineFile::parse(&text).unwrap());
        let rollout = world.start(&id, Purpose::Deploy).unwrap();

        convert(&mut world.tables).unwrap();

        let release: Release = world.get(release_key(&id));
        let starts = Vec::from_iter(release.file.service.values().map(|service| service.start));
        assert_eq!(starts, [Start::InPlace, Start::Beside]);
        assert!(world.rollout(rollout).settings.in_place);
    }
}

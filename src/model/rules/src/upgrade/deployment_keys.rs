//! Gives an environment to the reports and port leases that version 0.1.0 kept by pipeline alone.
//! In that version, at most one environment ran a pipeline on a target.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{
        ObservedTargets, PortLeases, chunk::TargetChunk, members, observation::Observation,
        observed::ObservedBatch,
    },
    lifecycle::ReleaseNumbers,
    rollout::Deployment,
    tables::{Record, Scan, Tables, TablesError, key},
};
use swell_values::ids::{EnvironmentName, PipelineName};

use crate::fleet::pipeline_reports::split;

/// Number of records that are in memory at a time.
const PAGE_RECORDS: usize = 1000;

/// For each pipeline, the environments that run it, with their members.
type Owners = BTreeMap<PipelineName, Vec<(EnvironmentName, RoaringBitmap)>>;

pub(super) fn convert<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    let mut owners = Owners::new();
    for_each_record(tables, |tables, deployment: Deployment| {
        if deployment.is_in_use() {
            let targets = members(tables, &deployment.environment)?;
            owners.entry(deployment.pipeline).or_default().push((deployment.environment, targets));
        }
        Ok(())
    })?;

    for_each_record(tables, |tables, leases| convert_leases(tables, &owners, &leases))?;

    for_each_record(tables, |tables, old: ObservedTargets| {
        if old.environment.is_unnamed() {
            tables.delete::<ObservedTargets>(&old.key())?;
        }
        Ok(())
    })?;
    let mut sets = ObservedBatch::default();
    for_each_record(tables, |tables, old| convert_observation(tables, &owners, &mut sets, &old))?;
    sets.save(tables)
}

/// Visits a table while `each` writes to it. Records that `each` adds may be visited too.
pub(super) fn for_each_record<T: Tables, R: Record>(
    tables: &mut T,
    mut each: impl FnMut(&mut T, R) -> Result<(), TablesError>,
) -> Result<(), TablesError> {
    let mut scan = Scan::all();
    loop {
        let page: Vec<R> = tables.scan(&scan, PAGE_RECORDS)?;
        let Some(last) = page.last() else { return Ok(()) };
        scan = Scan::all().after(last.key());
        page.into_iter().try_for_each(|record| each(tables, record))?;
    }
}

/// A target that no environment runs the pipeline on loses its lease, and gets one when it returns.
fn convert_leases<T: Tables>(
    tables: &mut T,
    owners: &Owners,
    old: &PortLeases,
) -> Result<(), TablesError> {
    if !old.environment.is_unnamed() {
        return Ok(());
    }
    tables.delete::<PortLeases>(&old.key())?;

    for (environment, members) in owners.get(&old.pipeline).into_iter().flatten() {
        let mut new = PortLeases { environment: environment.clone(), ..old.clone() };
        let outsiders = old.first_ports.targets() - TargetChunk::of(members, old.chunk);
        new.first_ports.set(outsiders, None);
        if !new.first_ports.is_empty() {
            tables.put(&new)?;
        }
    }
    Ok(())
}

fn convert_observation<T: Tables>(
    tables: &mut T,
    owners: &Owners,
    sets: &mut ObservedBatch,
    old: &Observation,
) -> Result<(), TablesError> {
    if !old.report.environment.is_unnamed() {
        return Ok(());
    }
    tables.delete::<Observation>(&old.key())?;

    let pipeline = &old.report.pipeline;
    let is_removed = tables.get::<ReleaseNumbers>(&key(pipeline.as_str()))?.is_some();
    if is_removed {
        return Ok(());
    }

    let mut candidates = owners.get(pipeline).into_iter().flatten();
    let owner = candidates.find(|(_, members)| members.contains(old.target));
    for report in split(&old.report, owner.map(|(environment, _)| environment), &[]) {
        let new = Observation { report, ..old.clone() };
        tables.put(&new)?;
        sets.observe(tables, &new)?;
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::tables::MemoryTables;

    use super::*;
    use crate::testing::{FILE, World};

    fn all<R: Record>(tables: &MemoryTables) -> Vec<R> {
        tables.records::<R>().cloned().collect()
    }

    fn remove_environments<R: Record>(
        tables: &mut MemoryTables,
        field: fn(&mut R) -> &mut EnvironmentName,
    ) {
        for mut record in all::<R>(tables) {
            tables.delete::<R>(&record.key()).unwrap();
            *field(&mut record) = EnvironmentName::unnamed();
            tables.put(&record).unwrap();
        }
    }

    #[test]
    fn reports_and_leases_go_to_the_environment_that_runs_the_pipeline() {
        let (mut world, file) = World::with_fleet(3, FILE);
        world.deployed(1, &file);
        let mut tables = world.tables.clone();
        remove_environments::<PortLeases>(&mut tables, |one| &mut one.environment);
        remove_environments::<ObservedTargets>(&mut tables, |one| &mut one.environment);
        remove_environments::<Observation>(&mut tables, |one| &mut one.report.environment);

        convert(&mut tables).unwrap();

        assert_eq!(all::<PortLeases>(&tables), all(&world.tables));
        assert_eq!(all::<ObservedTargets>(&tables), all(&world.tables));
        assert_eq!(all::<Observation>(&tables), all(&world.tables));
    }
}

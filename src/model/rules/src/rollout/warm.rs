//! Finds the next warm release to stop, and whether one could take over all users.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{EnvironmentAction, ObservedSets, lost_of, members},
    rollout::{Deployment, deployments_of},
    tables::{ReadTables, TablesError},
};
use swell_values::{ids::PipelineName, units::Timestamp};

use crate::placement::Reported;

/// The old release can take over if it is ready on this percentage of the serving targets.
const WARM_ENOUGH_PERCENT: u64 = 75;

/// Whether enough instances of the split's old release are ready to carry all users. Reads a few
/// records for each 1,024 targets.
pub(super) fn is_warm_enough<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<bool, TablesError> {
    let Some(split) = &deployment.split else { return Ok(false) };
    let members = members(tables, &deployment.environment)?;
    let present = &members - lost_of(tables, &members)?;

    // A target that runs only a worker keeps nothing warm.
    let reported = Reported::of(tables, &deployment.id(), &present)?;
    let mut carriers = RoaringBitmap::new();
    for service in &split.services {
        carriers |= reported.service(service).targets;
    }

    let observed = ObservedSets::of(tables, &deployment.id(), &carriers)?;
    let ready = (observed.settled_on(Some(&split.old)) | &observed.warm).len();
    Ok(ready > 0 && ready * 100 >= observed.serving.len() * WARM_ENOUGH_PERCENT)
}

/// The command that stops the next warm release of `pipeline`, and the time at which it is due.
/// None if no environment has a warm release.
pub fn next_warm_stop<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Option<(Timestamp, EnvironmentAction)>, TablesError> {
    let stop = |Deployment { environment: name, pipeline, split, .. }| {
        let split = split?;
        Some((
            split.warm_until()?,
            EnvironmentAction::StopWarmRelease { name, pipeline, rollout: split.rollout },
        ))
    };
    Ok(deployments_of(tables, pipeline)?.into_iter().filter_map(stop).min_by_key(|(at, _)| *at))
}

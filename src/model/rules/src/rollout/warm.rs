//! Finds the next warm release to stop.

use swell_records::{
    fleet::EnvironmentAction,
    rollout::{Deployment, deployments_of},
    tables::{ReadTables, TablesError},
};
use swell_values::{ids::PipelineName, units::Timestamp};

/// The command that stops the next warm release of `pipeline`, and the time at which it is due.
/// None if no environment has a warm release.
///
/// # Errors
/// When state cannot be read.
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

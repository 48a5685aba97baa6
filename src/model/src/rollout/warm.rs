//! Finds the next warm release to stop. Knows nothing of timers.

use crate::{
    command::EnvironmentAction,
    ids::PipelineName,
    rollout::{Deployment, deployed::deployments_of},
    tables::{ReadTables, TablesError},
    units::Timestamp,
};

/// The command that stops the warm release of `pipeline` that is due first, with its time. None if
/// no environment keeps one.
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

//! Reads the progress of an undeploy, a drain, a rename or a removal, for clients that wait for it
//! to finish.

use roaring::RoaringBitmap;

use crate::{
    cluster::Cluster,
    event::Subject,
    fleet::{ObservedSets, TargetByName, connected_of, observed::running_on},
    ids::PipelineName,
    lifecycle::Cleanup,
    rollout::deployed::deployed_targets,
    tables::{ReadTables, TablesError, key},
};

/// Instances and records that should be gone but still exist.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Leftovers {
    /// Connected targets whose instances are draining or stopping.
    pub stopping: RoaringBitmap,
    /// Disconnected targets, which will stop their instances when their agents reconnect.
    pub unreachable: RoaringBitmap,
    /// Whether the leader is still deleting or moving records.
    pub is_cleaning_up: bool,
}

impl Leftovers {
    /// Reads the leftovers of a pipeline, a repository or a target. This reads a few records per
    /// 1,024 targets.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn of<T: ReadTables>(tables: &T, subject: &Subject) -> Result<Self, TablesError> {
        let mut left = RoaringBitmap::new();
        if let Subject::Pipeline(pipeline) = subject {
            left = undesired(tables, pipeline, (0..Cluster::load(tables)?.next_target).collect())?;
        } else if let Subject::Target(name) = subject
            && let Some(TargetByName { index, .. }) = tables.get(&key(name.as_str()))?
        {
            for pipeline in running_on(tables, index)? {
                left |= undesired(tables, &pipeline, [index].into())?;
            }
        }
        let stopping = connected_of(tables, &left)?;
        Ok(Self {
            unreachable: left - &stopping,
            stopping,
            is_cleaning_up: Cleanup::is_running(tables, subject)?,
        })
    }
}

/// The members of `targets` that have not stopped `pipeline`, although none of their environments
/// runs it.
fn undesired<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    targets: RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let outside = targets - deployed_targets(tables, pipeline)?;
    Ok(&outside - ObservedSets::of(tables, pipeline, &outside)?.settled_on(None))
}

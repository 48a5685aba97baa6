//! Reads how far an undeploy, a drain, a rename or a removal has come, for those who wait for its
//! end.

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

/// Instances and records that should be gone and are not yet.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Leftovers {
    /// Connected targets whose instances drain or stop.
    pub stopping: RoaringBitmap,
    /// Targets that stop their instances when their agents return.
    pub unreachable: RoaringBitmap,
    /// Whether the leader still deletes or moves records.
    pub is_cleaning_up: bool,
}

impl Leftovers {
    /// Reads those of a pipeline, a repository or a target. Reads a few records for each 1,024
    /// targets.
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

/// Those of `targets` that have not stopped `pipeline`, although none of their environments runs
/// it.
fn undesired<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    targets: RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let outside = targets - deployed_targets(tables, pipeline)?;
    Ok(&outside - ObservedSets::of(tables, pipeline, &outside)?.settled_on(None))
}

//! Reads the reports with which the targets of a batch have answered a restart.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{ObservedTargets, chunk::chunks_of},
    rollout::Restart,
    tables::{ReadTables, TablesError},
};
use swell_values::ids::DeploymentId;

/// The targets of a batch, grouped by their answer to a restart. Reports from before the restart do
/// not count, although they name the same release.
#[derive(Default)]
pub(crate) struct BatchAnswers {
    pub healthy: RoaringBitmap,
    pub failing: RoaringBitmap,
}

/// Reads the progress of the current batch.
pub(crate) fn batch_answers<T: ReadTables>(
    restart: &Restart,
    tables: &T,
    deployment: &DeploymentId,
) -> Result<BatchAnswers, TablesError> {
    let mut answers = BatchAnswers::default();
    for (chunk, targets) in chunks_of(&restart.batch) {
        let observed = ObservedTargets::load(tables, chunk, deployment)?;
        let answered = targets & observed.answered_restarts.with(&restart.number);
        answers.healthy |= (answered & observed.settled).bitmap(chunk);
        answers.failing |= (answered & observed.failing).bitmap(chunk);
    }
    Ok(answers)
}

//! Reads the reports with which the targets of a batch have answered a restart.

use roaring::RoaringBitmap;

use crate::{
    fleet::{ObservedTargets, chunk::chunks_of},
    ids::DeploymentId,
    rollout::Restart,
    tables::{ReadTables, TablesError},
};

/// The targets of a batch, grouped by their answer to a restart. Reports from before the restart do
/// not count, although they name the same release.
#[derive(Default)]
pub(crate) struct BatchAnswers {
    pub healthy: RoaringBitmap,
    pub failing: RoaringBitmap,
}

impl Restart {
    /// Reads the progress of the current batch.
    pub(crate) fn answers<T: ReadTables>(
        &self,
        tables: &T,
        deployment: &DeploymentId,
    ) -> Result<BatchAnswers, TablesError> {
        let mut answers = BatchAnswers::default();
        for (chunk, targets) in chunks_of(&self.batch) {
            let observed = ObservedTargets::load(tables, chunk, deployment)?;
            let answered = targets & observed.answered_restarts.with(&self.number);
            answers.healthy |= (answered & observed.settled).bitmap(chunk);
            answers.failing |= (answered & observed.failing).bitmap(chunk);
        }
        Ok(answers)
    }
}

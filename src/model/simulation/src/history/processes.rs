//! Findings about a release's processes. They arrive at any time, even after the rollout has ended.

use swell_records::{
    command::{Action, Command},
    rollout::{
        RolloutAction,
        processes::{ProcessEvidence, ProcessSymptom},
    },
};
use swell_values::{digest::Digest, testing::name};

use super::{History, Step};
use crate::state;

impl History {
    /// Now and then, lets the leader report on one of the latest rollouts.
    pub(super) fn report_findings(&mut self) -> Step {
        if !self.faults || !self.random.chance(5) {
            return Ok(());
        }
        let ids = Vec::from_iter(state::rollout_heads(&self.world.tables).map(|head| head.id));
        let Some(&rollout) = ids.iter().rev().nth(self.random.below(3)) else { return Ok(()) };

        let symptom = ProcessSymptom::Cpu { percent: 250 + self.random.below(100) as u64 };
        let warning = ProcessEvidence { service: name("web"), symptom };
        self.lead(RolloutAction::Warn { rollout, warning })?;

        let errors = self.random.chance(80).then(|| Digest::of(b"errors"));
        self.lead(RolloutAction::RecordNewErrors { rollout, errors })
    }

    /// Counts the finding that an applied command has recorded.
    pub(super) fn note_findings(&mut self, command: &Command) {
        let Action::Rollout(action) = &command.action else { return };
        match action {
            RolloutAction::Warn { .. } => self.note("warning recorded"),
            RolloutAction::RecordNewErrors { .. } => self.note("new errors recorded"),
            _ => {}
        }
    }
}

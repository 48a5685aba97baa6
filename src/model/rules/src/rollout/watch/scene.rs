//! Everything that a step of the watch depends on, and the questions that several phases ask.

use swell_records::{
    rollout::{
        Deployment, RolloutHead, SplitPhase,
        finding::{Finding, FindingKind, Obstacle, Rates},
        migration::{Effect, Migration},
        watch::{Watch, WatchStep},
    },
    tables::{ReadTables, TablesError},
};
use swell_values::units::Timestamp;

use super::{
    obstacle::Case,
    reading::{Sample, WatchReading},
};
use crate::rollout::migration::snapshots_before;

/// The windows in which the watch reads the present, in seconds. Each covers whole slots.
pub(super) const JUST_NOW: u64 = 12;
pub(super) const LATELY: u64 = 17;

pub(super) type Decision = Result<Option<WatchStep>, TablesError>;

pub(super) struct Scene<'a, T> {
    pub tables: &'a T,
    pub deployment: &'a Deployment,
    pub rollout: &'a RolloutHead,
    pub watch: &'a Watch,
    /// The migration of the rollout, if it has begun.
    pub migration: Option<Migration>,
    pub reading: &'a WatchReading,
    /// The wall-clock time.
    pub now: Timestamp,
}

impl<'a, T: ReadTables> Scene<'a, T> {
    pub fn case(&self) -> Case<'a, T> {
        let Self { tables, deployment, rollout, watch, now, .. } = *self;
        Case { tables, deployment, rollout, watch, now }
    }

    /// Whether both releases have users, so that the judge compares them.
    pub fn is_canary(&self) -> bool {
        let phase = self.deployment.split.as_ref().map(|split| &split.phase);
        matches!(phase, Some(SplitPhase::Trial(_))) && self.watch.switched_at.is_none()
    }

    pub fn is_migrating(&self) -> bool {
        self.migration.as_ref().is_some_and(|migration| migration.ended_at.is_none())
    }

    /// Whether a migration has run that may have changed something.
    pub fn has_migrated(&self) -> bool {
        self.migration.as_ref().is_some_and(|migration| migration.effect != Effect::Unchanged)
    }

    /// A finding that names the migration, if there is one, and the snapshots before the rollout.
    pub fn blaming(&self, kind: FindingKind, rates: Rates) -> Result<Finding, TablesError> {
        let snapshots = snapshots_before(self.tables, self.rollout)?.into_iter();
        Ok(Finding {
            migration: self.migration.clone().filter(|it| it.effect != Effect::Unchanged),
            snapshots: snapshots.map(|(of, number)| (of.deployment.pipeline, number)).collect(),
            ..Finding::new(kind, rates)
        })
    }

    /// The finding that `obstacle` forbids a test.
    pub fn untested(&self, obstacle: Obstacle, rates: Rates) -> Result<Finding, TablesError> {
        if obstacle == Obstacle::DataChanged {
            return self.blaming(FindingKind::Untested(obstacle), rates);
        }
        Ok(Finding::new(FindingKind::Untested(obstacle), rates))
    }

    /// The step that records `finding`, unless people have been told already.
    pub fn note(&self, finding: Finding) -> Option<WatchStep> {
        (!self.watch.finds(&finding.kind)).then_some(WatchStep::Note(finding))
    }
}

pub(super) fn rates(sample: Sample) -> Rates {
    Rates { old: sample.old.into(), new: sample.new.into() }
}

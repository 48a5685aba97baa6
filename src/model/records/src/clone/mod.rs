//! Clones: sealed, temporary copies of an application with its data, and what they are used for.

mod action;
mod state;

pub use self::{
    action::{CloneAction, CloneRejection, CloneReport, OpenRequest},
    state::{CloneKey, ClonePurpose, ClonedData, ClonedVolume, DataClone},
};
pub use crate::{
    backup_test::{BackupTest, TestOutcome},
    obstacle::{Obstacle, Part},
    rehearsal::{
        Doubt, FAILURES_MAX, FailedRoute, Findings, Lock, MigrationTrial, ProcessFailure,
        Rehearsal, RehearsalOutcome, RehearsalPlan, ReleaseTrial, SchemaChange,
    },
};

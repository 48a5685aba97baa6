//! Clones: sealed, temporary copies of an application with its data, and what they are used for.

mod action;
mod obstacle;
mod rehearsal;
mod state;

pub use self::{
    action::{CloneAction, CloneRejection, CloneReport, OpenRequest},
    obstacle::{Obstacle, Part},
    rehearsal::{
        Doubt, FAILURES_MAX, FailedRoute, Findings, Lock, MigrationTrial, ProcessFailure,
        Rehearsal, RehearsalOutcome, RehearsalPlan, ReleaseTrial, SchemaChange,
    },
    state::{BackupTest, CloneKey, ClonePurpose, ClonedData, ClonedVolume, DataClone, TestOutcome},
};

//! Builds: one commit being built, in attempts.

pub(crate) mod apply;
mod assign;
pub mod assignment;
pub mod caps;
pub mod decide;
pub(crate) mod index;
pub mod messages;
pub mod queue;
pub mod report;
pub mod schedule;
mod state;

pub use self::index::{
    BuildByPipeline, BuildCount, LiveAttempt, OpenBuild, PipelineLoad, QueuedBuild, QueuedByRef, RunnerLoad, queued_by_ref_prefix,
};
pub use self::state::{
    ACKNOWLEDGE_WITHIN, ATTEMPTS_MAX, Attempt, AttemptEnd, Build, BuildByCommit, BuildFailure, BuildState, Cause, LossReason,
    Phase, PhaseRecord, RUNNER_GRACE, Resources, Runner,
};

//! Builds and runners. A build processes one commit, in one or more attempts.

mod action;
pub mod cache;
mod cause;
pub mod egress;
pub mod facts;
pub mod index;
pub mod provenance;
mod state;
pub mod steps;
pub mod test_results;

pub use self::{
    action::{BuildAction, RunnerInfo},
    cause::{Cause, Verification},
    index::{
        BuildByPipeline, BuildCount, LiveAttempt, OpenBuild, PipelineLoad, QueuedBuild,
        QueuedByRef, RunnerLoad, queued_by_ref_prefix,
    },
    state::{
        ACKNOWLEDGE_WITHIN, ATTEMPTS_MAX, Attempt, AttemptEnd, Build, BuildByCommit, BuildFailure,
        BuildState, LossReason, OUTPUT_BYTES_MAX, Phase, PhaseRecord, RUNNER_GRACE, Resources,
        Runner, RunnerState, SingleUse, UnusableImage, is_fork_ref,
    },
};

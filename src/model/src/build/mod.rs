//! Builds and their scheduling. A build processes one commit, in one or more attempts.

pub(crate) mod apply;
mod assign;
pub mod assignment;
pub(crate) mod branches;
pub mod cache;
pub mod caps;
mod cause;
pub mod decide;
pub mod egress;
pub mod excerpt;
pub mod facts;
pub(crate) mod index;
pub mod messages;
pub mod network;
pub mod pool;
pub mod provenance;
pub mod queue;
mod release;
pub mod report;
pub(crate) mod runner_apply;
pub mod schedule;
pub mod secrets;
mod state;
pub mod test_results;
mod transition;

pub use self::apply::OUTPUT_BYTES_MAX;
pub use self::cause::{Cause, Verification};
pub use self::index::{
    BuildByPipeline, BuildCount, LiveAttempt, OpenBuild, PipelineLoad, QueuedBuild, QueuedByRef,
    RunnerLoad, queued_by_ref_prefix,
};
pub use self::state::{
    ACKNOWLEDGE_WITHIN, ATTEMPTS_MAX, Attempt, AttemptEnd, Build, BuildByCommit, BuildFailure,
    BuildState, LossReason, Phase, PhaseRecord, RUNNER_GRACE, Resources, Runner, RunnerState,
    SingleUse, is_fork_ref,
};

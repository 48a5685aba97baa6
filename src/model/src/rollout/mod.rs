//! Rollouts: moving an environment to a release, wave by wave.

mod aggregate;
pub(crate) mod apply;
pub mod assignment;
pub mod availability;
mod blame;
pub mod checks;
pub mod decide;
pub(crate) mod deployed;
mod deployment;
pub mod healing;
pub mod instances;
pub mod placement;
pub mod plan;
pub mod planning;
mod reason;
pub(crate) mod record;
mod regions;
mod restart;
mod restart_answers;
pub mod restart_steps;
mod split;
mod stage_clock;
mod state;
pub mod stragglers;
mod tally;
mod warm;

pub use self::{
    aggregate::Rollout,
    deployed::deployments_of,
    deployment::{
        Deployment, DeploymentByPipeline, FORMER_RELEASES_KEPT, FailingRequests, HISTORY_MAX,
        PastRollout, Quarantined, RequestFault, Rotation, default_goal, deployment_key,
        irreversible_since, running_rollback,
    },
    reason::{
        BlockReason, BlownFuse, EndReason, Evidence, FailureCause, PauseReason, QueryError,
        QueryResult, REASON_TEXT_BYTES_MAX, RollbackReason, SAMPLE_NAMES_MAX, StartReason,
        TargetSample, TrafficEvidence, WaitReason,
    },
    record::{
        ChunkSets, OpenRollout, PlacedChunks, RolloutByPipeline, RolloutCounts, RolloutEvidence,
        RolloutHead, RolloutPlan, RolloutPlanTargets, RolloutPlanWave, RolloutTargets,
    },
    restart::{Healing, Restart, RestartState},
    split::{GatewayShares, PREVIEW_HEADER, Round, Split, SplitPhase, Trial},
    stage_clock::{Stage, StageClock},
    state::{
        DeployOptions, ELAPSED_EVERY, ELAPSED_SHARE, FAILURES_KEPT_MAX, FailedTarget, Gate, Pause,
        PreviousAssignments, Purpose, RolloutState, Settings, TargetSets, Unsplit, Verdict,
        VerdictRecord, WaveStatus,
    },
    tally::WaveTally,
    warm::next_warm_stop,
};

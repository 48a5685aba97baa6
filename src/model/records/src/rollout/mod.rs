//! Deployments, and the rollouts that move them to a release, wave by wave.

mod action;
mod aggregate;
pub mod deployed;
mod deployment;
pub mod finding;
pub mod migration;
pub mod plan;
pub mod processes;
pub mod reason;
pub mod record;
mod restart;
pub mod split;
pub mod state;
pub mod switch;
mod tally;
pub mod watch;

pub use self::{
    action::RolloutAction,
    aggregate::Rollout,
    deployed::{accessories_of, deployments_of, deployments_with_accessories},
    deployment::{
        Deployment, DeploymentByPipeline, FORMER_RELEASES_KEPT, HISTORY_MAX, OutdatedSetting,
        PastRollout, Quarantined, Rotation, Setting, default_goal, deployment_key,
        irreversible_since, running_rollback,
    },
    reason::{
        BlockReason, BlownFuse, CarriedCounts, Disturbance, EndReason, Evidence, FailureCause,
        PauseReason, QueryError, QueryResult, REASON_TEXT_BYTES_MAX, RollbackReason,
        SAMPLE_NAMES_MAX, StartReason, TargetSample, TrafficEvidence, WaitReason,
    },
    record::{
        ChunkSets, OpenRollout, PlacedChunks, RolloutByPipeline, RolloutCounts, RolloutEvidence,
        RolloutHead, RolloutPlan, RolloutPlanTargets, RolloutPlanWave, RolloutTargets,
    },
    restart::{Healing, Restart, RestartState},
    split::{GatewayShares, PREVIEW_HEADER, Round, Split, SplitPhase, Trial},
    state::{
        DeployOptions, ELAPSED_EVERY, ELAPSED_SHARE, FAILURES_KEPT_MAX, FailedTarget, Pause,
        PreviousAssignments, Purpose, RolloutState, Settings, TargetSets, Unsplit, Verdict,
        VerdictRecord, WaveStatus,
    },
    tally::WaveTally,
};

//! Steps that the state of a build or rollout does not allow.

use serde::{Deserialize, Serialize};

/// A step that a build or rollout cannot take in its current state. The serialized name is the
/// stable code, and the message completes the phrase "it cannot".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusedStep {
    /// The state machine has no transition to the state of this name.
    #[error("become {0}")]
    Become(String),
    #[error("start")]
    Start,
    #[error("be rejected")]
    Reject,
    #[error("be paused")]
    Pause,
    /// A rollback cannot be paused: the touched targets must be reverted first.
    #[error("be paused: what was touched goes back first")]
    PauseRollback,
    #[error("be resumed")]
    Resume,
    #[error("be resumed: it is not paused")]
    ResumeUnpaused,
    #[error("be aborted")]
    Abort,
    #[error("be promoted")]
    Promote,
    #[error("change targets now")]
    AssignTargets,
    /// Some targets belong to another wave, have left the environment, or were already changed.
    #[error("change targets of another wave, or that left, or twice")]
    ChangeOtherTargets,
    #[error("change a cordoned target")]
    ChangeCordoned,
    #[error("change targets while a rollback is about to take its place")]
    ChangeBeforeRollback,
    #[error("be watched")]
    Watch,
    /// The elapsed time belongs to an earlier gate or batch, or is less than the recorded time.
    #[error("be watched at another gate or batch, or backwards")]
    WatchAnother,
    #[error("be judged")]
    Judge,
    #[error("be judged at another gate")]
    JudgeAnotherGate,
    #[error("go on while it is paused")]
    PassPaused,
    #[error("pass a wave that has targets left to change")]
    PassUnchanged,
    #[error("pass a wave that has no healthy target")]
    PassUnhealthy,
    #[error("pass a gate while more targets fail than may")]
    PassFailing,
    #[error("pass a step whose checks have not passed")]
    PassUnchecked,
    #[error("revert targets")]
    Revert,
    /// The rollout is moving forward, or did not touch some of the targets.
    #[error("revert targets that it did not touch, or while it goes forward")]
    RevertOthers,
    #[error("finish rolling back")]
    FinishRollback,
    #[error("finish rolling back before every touched target was")]
    FinishRollbackEarly,
    /// The build is not queued, or has a live attempt.
    #[error("be assigned")]
    Assign,
    /// The build has used all of its attempts.
    #[error("have another attempt")]
    AttemptAgain,
    #[error("report a phase before it was acknowledged")]
    ReportUnacknowledged,
    #[error("fail before it was acknowledged")]
    FailUnacknowledged,
    #[error("succeed before its phases have")]
    SucceedEarly,
    #[error("be canceled")]
    Cancel,
    #[error("be retried")]
    Retry,
    #[error("be verified: it has no artifact")]
    Verify,
}

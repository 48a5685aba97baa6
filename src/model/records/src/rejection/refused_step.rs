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
    #[error("be paused until its changed targets have been rolled back")]
    PauseRollback,
    /// A switch cannot be paused while gateways hold the requests of its users.
    #[error("be paused while requests wait for its switch")]
    PauseSwitch,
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
    #[error(
        "change targets that belong to another wave, have left the environment, or were already \
         changed"
    )]
    ChangeOtherTargets,
    #[error("change a cordoned target")]
    ChangeCordoned,
    #[error("change targets while a rollback is about to take its place")]
    ChangeBeforeRollback,
    #[error("record how long its current step has run")]
    Watch,
    /// The elapsed time belongs to an earlier gate or batch, or is less than the recorded time.
    #[error(
        "record an elapsed time that belongs to another gate or batch, or is less than the \
         recorded time"
    )]
    WatchAnother,
    #[error("be judged")]
    Judge,
    #[error("accept a verdict for a gate that is not its current one")]
    JudgeAnotherGate,
    #[error("continue while it is paused")]
    PassPaused,
    #[error("pass a wave that has targets left to change")]
    PassUnchanged,
    #[error("pass a wave that has no healthy target")]
    PassUnhealthy,
    #[error("succeed without having reached any of its targets")]
    PassUnreached,
    #[error("pass a gate while more targets have failed than are allowed to")]
    PassFailing,
    #[error("pass a step whose checks have not passed")]
    PassUnchecked,
    #[error("revert targets")]
    Revert,
    /// The rollout is moving forward, or did not touch some of the targets.
    #[error(
        "revert targets that it did not change, or revert any target unless it is rolling back"
    )]
    RevertOthers,
    #[error("finish rolling back")]
    FinishRollback,
    #[error("finish rolling back before every changed target has been reverted")]
    FinishRollbackEarly,
    /// The build is not queued, or has a live attempt.
    #[error("be assigned")]
    Assign,
    /// The build has used all of its attempts.
    #[error("have another attempt")]
    AttemptAgain,
    #[error("report a phase before its runner has acknowledged the attempt")]
    ReportUnacknowledged,
    #[error("fail before its runner has acknowledged the attempt")]
    FailUnacknowledged,
    #[error("succeed before all of its phases have passed")]
    SucceedEarly,
    #[error("be canceled")]
    Cancel,
    #[error("be retried")]
    Retry,
    #[error("be verified: it has no artifact")]
    Verify,
}

//! The commands on tasks. Rollouts do not use them to create runs, because the command that begins
//! a step also creates the step's runs.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{EnvironmentName, PipelineName, ServiceName, TargetName, TaskId},
    units::{Millis, Timestamp},
};
use utoipa::ToSchema;

use super::{Input, StoredOutput, TaskExit};

/// A person's decision about a run whose outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Decision {
    /// The command did all of its work. Its rollout continues.
    Succeeded,
    /// The command did not do its work. Its rollout fails.
    Failed,
    /// The command may run once more.
    Retry,
}

/// Actions on the runs of tasks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TaskAction {
    /// Queues a run with the stable release: `task.queued`. Proposed by people. In a protected
    /// environment, only operators may request a run.
    Request {
        environment: EnvironmentName,
        pipeline: PipelineName,
        /// A task of the pipeline file. None where `command` is given.
        task: Option<String>,
        command: Vec<String>,
        service: Option<ServiceName>,
        timeout: Option<Millis>,
        target: Option<TargetName>,
        input: Option<Input>,
    },
    /// Queues the run of a schedule for the time `due`, or records why the schedule has no next
    /// time. Proposed by the leader. Does nothing unless the schedule's `served_until` equals
    /// `after` and its last run has ended.
    RunScheduled {
        environment: EnvironmentName,
        pipeline: PipelineName,
        task: String,
        after: Timestamp,
        due: Result<Timestamp, String>,
    },
    /// Takes the step that `decide::due_step` names, if any. Proposed by the leader.
    Advance { id: TaskId },
    /// Commits an attempt as started: `task.started`. Proposed on behalf of the agent, which starts
    /// the command only after it gets the answer. Rejected if the attempt was started with another
    /// `claim`.
    Start { id: TaskId, attempt: u32, claim: u64 },
    /// Records the end of an attempt: `task.succeeded`, `task.failed`, `task.canceled` or
    /// `task.unknown`. Proposed on behalf of the agent.
    End {
        id: TaskId,
        attempt: u32,
        exit: TaskExit,
        last_output: String,
        output: Option<StoredOutput>,
    },
    /// Cancels a queued run, or asks the target to stop a running one. Proposed by people.
    Cancel { id: TaskId, why: Option<String> },
    /// Resolves a run whose outcome is unknown: `task.resolved`. Proposed by people.
    Resolve { id: TaskId, decision: Decision, why: String },
}

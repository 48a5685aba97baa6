//! The API's views of tasks.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_records::{
    gate::Gate,
    task::{Decision, TaskExit, TaskHistory, TaskRun, TaskState, Trigger},
};
use swell_system::cron::next_time;
use swell_values::{
    ids::{EnvironmentName, PipelineName, RolloutId, ServiceName, TargetName},
    units::{Millis, Timestamp},
};
use utoipa::{IntoParams, ToSchema};

use crate::open::Open;

/// What caused a task to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum TaskKind {
    /// The `before` task of a rollout, such as a migration.
    Before,
    /// The `after` task of a rollout.
    After,
    /// A command gate of a rollout.
    Gate,
    Scheduled,
    Manual,
}

impl TaskKind {
    /// The kind's stable name in the API.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// One run of a task.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TaskView {
    /// Id such as `j5`.
    pub id: String,
    /// Name of the task in the pipeline file. It is `gate-N` for a command gate, and `run` for a
    /// command that a person gave.
    pub name: String,
    #[schema(value_type = TaskKind)]
    pub kind: Open<TaskKind>,
    pub pipeline: String,
    pub environment: String,
    pub release: String,
    /// The rollout that this run belongs to.
    pub rollout: Option<String>,
    /// The scheduled time that this run is for.
    pub due_at: Option<u64>,
    pub command: Vec<String>,
    #[schema(value_type = TaskState)]
    pub state: Open<TaskState>,
    /// Whether the run's state is final. A run in the state `unknown` that has not ended waits for
    /// a person.
    pub ended: bool,
    /// The run's state in a sentence, such as `migrate exited with status 1 on web-1`.
    pub summary: String,
    /// The command's exit status, if it exited.
    pub exit_status: Option<i32>,
    pub target: Option<String>,
    /// Number of times that the command was started. It exceeds 1 only for an idempotent task, or
    /// after a person chose to retry.
    pub starts: u32,
    /// The last lines of output, with secrets masked. Empty until the run ends. Always empty for a
    /// manual run, whose output only its requester and admins may read.
    pub last_output: String,
    pub by: String,
    pub created_at: u64,
    pub started_at: Option<u64>,
    pub ended_at: Option<u64>,
}

impl From<TaskRun> for TaskView {
    fn from(run: TaskRun) -> Self {
        let kind = match run.trigger {
            Trigger::Rollout { gate: Gate::Before, .. } => TaskKind::Before,
            Trigger::Rollout { gate: Gate::After, .. } => TaskKind::After,
            Trigger::Rollout { .. } => TaskKind::Gate,
            Trigger::Schedule(_) => TaskKind::Scheduled,
            Trigger::Manual { .. } => TaskKind::Manual,
        };
        let target = run.target.as_ref().map(|(_, name)| name.to_string());
        let name = if run.name == "run" { "the command" } else { &run.name };

        let summary = match (&run.exit, &target) {
            (Some(exit @ (TaskExit::Decided { .. } | TaskExit::NotStarted(_))), _)
            | (Some(exit), None) => {
                format!("{name} {exit}")
            }
            (Some(TaskExit::TargetLost), Some(target)) => {
                format!("{name} may still be running on {target}, which is lost")
            }
            (Some(exit), Some(target)) => format!("{name} {exit} on {target}"),
            (None, Some(target)) if run.state == TaskState::Running => {
                format!("{name} is running on {target}")
            }
            (None, Some(target)) => format!("{name} waits for {target} to get ready"),
            (None, None) => format!("{name} waits for a target"),
        };

        Self {
            id: run.id.to_string(),
            kind: Open::Known(kind),
            pipeline: run.release.pipeline.to_string(),
            environment: run.environment.to_string(),
            release: run.release.to_string(),
            rollout: run.rollout().map(|id| id.to_string()),
            due_at: if let Trigger::Schedule(due) = run.trigger { Some(due.0) } else { None },
            state: Open::Known(run.state),
            ended: !run.is_open(),
            summary,
            exit_status: if let Some(TaskExit::Status(status)) = run.exit {
                Some(status)
            } else {
                None
            },
            target,
            starts: run.starts,
            last_output: if kind == TaskKind::Manual { String::new() } else { run.last_output },
            by: run.by.to_string(),
            created_at: run.created_at.0,
            started_at: run.started_at.map(|at| at.0),
            ended_at: run.ended_at.map(|at| at.0),
            name: run.name,
            command: run.settings.words(),
        }
    }
}

/// The schedule of a task in an environment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ScheduleView {
    pub name: String,
    pub environment: String,
    pub cron: String,
    pub time_zone: String,
    /// The next scheduled time that has not had a run yet. Missing if the cron expression or the
    /// time zone is invalid.
    pub next_at: Option<u64>,
    /// The earlier run that must end first, if `next_at` has passed.
    pub waits_for: Option<String>,
}

impl ScheduleView {
    /// The schedules of one deployment.
    pub fn all(history: &TaskHistory, now: Timestamp) -> impl Iterator<Item = Self> {
        history.schedules.iter().map(move |(name, schedule)| {
            let next_at =
                next_time(&schedule.cron, &schedule.time_zone, schedule.served_until.0).ok();
            let is_due = next_at.is_some_and(|at| at <= now.0);
            let open = history.runs.iter().find(|(id, of)| of == name && history.open.contains(id));
            Self {
                name: name.clone(),
                environment: history.environment.to_string(),
                cron: schedule.cron.clone(),
                time_zone: schedule.time_zone.clone(),
                next_at,
                waits_for: if is_due { open.map(|(id, _)| id.to_string()) } else { None },
            }
        })
    }
}

/// The tasks of a pipeline.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TasksView {
    /// The newest runs, newest first.
    pub items: Vec<TaskView>,
    pub schedules: Vec<ScheduleView>,
}

/// A part of a run's output, with secrets masked.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TaskOutputView {
    /// The bytes, in base64.
    pub data: String,
    /// Number of bytes between the requested offset and `data` that are no longer kept.
    pub skipped: u64,
    /// The offset to ask for next.
    pub next: u64,
    /// Whether no more output follows.
    pub ended: bool,
    /// Whether the end of the output is missing, because it could not be stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cut_off: bool,
}

/// Filters of a pipeline's tasks.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TaskFilter {
    /// Returns only the tasks in this environment.
    #[param(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Number of runs, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

/// The size of a terminal, in characters.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TerminalSize {
    pub rows: u16,
    pub columns: u16,
}

/// A command or a task to run once, with the stable release.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateTask {
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Environment to run in. Default: the only one that the pipeline runs in.
    #[schema(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// The program and its arguments. Give either this or `task`.
    #[serde(default)]
    pub command: Vec<String>,
    /// Name of a task of the pipeline file.
    pub task: Option<String>,
    /// Service whose settings the command gets. Default: the first HTTP service, or else the first
    /// service.
    #[schema(value_type = Option<String>)]
    pub service: Option<ServiceName>,
    /// Target to run on. Default: any connected target of that service.
    #[schema(value_type = Option<String>)]
    pub target: Option<TargetName>,
    /// Time after which the command is stopped, such as `10m`. Default: the task's timeout, or one
    /// hour.
    #[schema(value_type = Option<String>)]
    pub timeout: Option<Millis>,
    /// Whether the command reads input that is posted to `/v1/tasks/{id}/input`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub input: bool,
    /// Gives the command a terminal of this size. Implies `input`.
    pub terminal: Option<TerminalSize>,
}

/// A command to run on a sealed copy of a volume's data. Give at most one of `at`, `before`,
/// `snapshot` and `undo`. Without any, the copy has the newest data of the snapshots.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateClone {
    /// Opens this time, or else the nearest one before it.
    pub at: Option<u64>,
    /// Opens the data from before this rollout.
    #[schema(value_type = Option<String>)]
    pub before: Option<RolloutId>,
    /// Opens the snapshot with this number.
    pub snapshot: Option<u64>,
    /// Opens the data that the last restore replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo: bool,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Time after which the command is stopped, such as `10m`. Default: one hour.
    #[schema(value_type = Option<String>)]
    pub timeout: Option<Millis>,
    /// Whether the command reads input that is posted to `/v1/tasks/{id}/input`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub input: bool,
    /// Gives the command a terminal of this size. Implies `input`.
    pub terminal: Option<TerminalSize>,
}

/// A decision about a run whose outcome is unknown.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResolveTask {
    pub decision: Decision,
    /// Findings that the decision is based on. Must not be blank.
    pub why: String,
}

/// The position in a run's output from which to read.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct OutputQuery {
    /// `next` of the previous response. Default: 0.
    #[serde(default)]
    pub offset: u64,
}

/// Input for a running command.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TaskInput {
    /// Number of bytes that were sent before these. This ensures that a repeated request does not
    /// deliver input twice.
    pub offset: u64,
    /// Up to 16 KiB, in base64.
    pub data: String,
    /// Whether the input ends after these bytes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub last: bool,
}

/// The amount of input that a command has accepted.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TaskInputView {
    /// Total number of bytes accepted so far. Send any bytes beyond this offset again.
    pub next: u64,
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{tables::MemoryTables, task::Schedule};
    use swell_values::{ids::TaskId, testing::name};

    use super::*;

    #[test]
    fn overdue_schedule_names_the_run_that_it_waits_for() {
        let mut history =
            TaskHistory::load(&MemoryTables::new(), &name("shop"), &name("live")).unwrap();
        let schedule = Schedule {
            cron: "* * * * *".into(),
            time_zone: "UTC".into(),
            served_until: Timestamp(0),
            worked_on: None,
            failed: None,
        };
        history.schedules.insert("dump".into(), schedule);
        history.runs.push((TaskId(5), "dump".into()));
        history.open.push(TaskId(5));

        let wait_at = |now| ScheduleView::all(&history, Timestamp(now)).next().unwrap().waits_for;
        assert_eq!(wait_at(59_000), None);
        assert_eq!(wait_at(61_000).unwrap(), "j5");
    }
}

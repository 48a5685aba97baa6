//! The records of tasks: each run, the index of open runs, and each deployment's history of runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_pipeline_file::Task;
use swell_values::{
    digest::Digest,
    ids::{
        BuildId, CloneId, EnvironmentName, PipelineName, ReleaseId, RolloutId, TargetName, TaskId,
    },
    principal::Principal,
    units::Timestamp,
};

use super::{Effect, TaskExit, TaskState};
use crate::{
    gate::Gate,
    tables::{Key, ReadTables, Record, Table, TablesError, Uses, key},
};

/// The cause of a task's run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Trigger {
    /// The run decides this gate of a rollout, which is `before`, `after` or a command gate.
    Rollout { rollout: RolloutId, gate: Gate },
    /// The task's cron expression was due at this time.
    Schedule(Timestamp),
    /// A person requested the run, optionally on a specific target.
    Manual {
        input: Option<Input>,
        target: Option<u32>,
        /// The clone of the application on whose data it runs, in place of the real data.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        clone: Option<CloneId>,
    },
}

/// The standard input of a command that a person runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Input {
    Pipe,
    Terminal { rows: u16, columns: u16 },
}

/// The end of a run's masked output, in the content store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredOutput {
    pub digest: Digest,
    /// Number of earlier bytes that were not kept.
    pub skipped: u64,
}

/// One run of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRun {
    pub id: TaskId,
    pub environment: EnvironmentName,
    pub release: ReleaseId,
    /// Name of the task in the pipeline file; `gate-N` for a command gate, and `run` for a person's
    /// own command.
    pub name: String,
    pub settings: Task,
    pub trigger: Trigger,
    pub state: TaskState,
    /// The attempt number, counted from 1. It grows each time the run is assigned to a target, so
    /// that an earlier target can no longer start the run.
    pub attempt: u32,
    /// Number of times that the run was committed as started.
    pub starts: u32,
    /// The target of the current attempt. None while no target is available.
    pub target: Option<(u32, TargetName)>,
    /// The random number with which an agent started the current attempt. Only a repeated start
    /// request with the same number succeeds.
    pub claim: Option<u64>,
    /// Whether the target has been asked to stop the command.
    pub is_stopping: bool,
    pub exit: Option<TaskExit>,
    /// What it did to the data. Known only for a migration, shortly after its end.
    #[serde(default, skip_serializing_if = "Effect::is_unknown")]
    pub effect: Effect,
    /// The last lines of its output.
    pub last_output: String,
    pub output: Option<StoredOutput>,
    pub by: Principal,
    pub created_at: Timestamp,
    pub queued_at: Timestamp,
    pub started_at: Option<Timestamp>,
    /// None while the run is open. A run in the state `Unknown` stays open while it waits for a
    /// person or may still be running.
    pub ended_at: Option<Timestamp>,
}

impl TaskRun {
    /// Whether it has not ended.
    pub fn is_open(&self) -> bool {
        self.ended_at.is_none()
    }

    /// The rollout that the run belongs to, if any.
    pub fn rollout(&self) -> Option<RolloutId> {
        if let Trigger::Rollout { rollout, .. } = self.trigger { Some(rollout) } else { None }
    }

    /// Whether it is the `before` task of a rollout.
    pub fn is_migration(&self) -> bool {
        matches!(self.trigger, Trigger::Rollout { gate: Gate::Before, .. })
    }

    /// Whether it is a migration whose command runs, as far as the servers know.
    pub fn is_migrating(&self) -> bool {
        self.is_migration() && self.state == TaskState::Running
    }

    /// The number of its target.
    pub fn target_index(&self) -> Option<u32> {
        self.target.as_ref().map(|(index, _)| *index)
    }
}

/// A run that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTask {
    pub id: TaskId,
}

impl Record for OpenTask {
    const TABLE: Table = Table::OpenTasks;

    fn key(&self) -> Key {
        key(self.id.0)
    }
}

/// A `before` task that has succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub run: TaskId,
    pub name: String,
    pub release: ReleaseId,
    /// The build of that release. With `command`, it identifies the migration.
    pub build: BuildId,
    /// Digest of its command.
    pub command: Digest,
    /// When it succeeded. None if it was skipped, or ran under version 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// Whether the data was restored to a moment before it, so that it counts as not run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_undone: bool,
}

/// The schedule of a task of the stable release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub cron: String,
    pub time_zone: String,
    /// Every scheduled time of `cron` up to this time has been run.
    pub served_until: Timestamp,
    /// The release of the last scheduled run that succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worked_on: Option<ReleaseId>,
    /// The last scheduled run whose command failed, unless one has succeeded since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<(TaskId, ReleaseId)>,
}

/// The tasks of one deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskHistory {
    pub pipeline: PipelineName,
    pub environment: EnvironmentName,
    /// The runs that state keeps, newest first, each with its name.
    pub runs: Vec<(TaskId, String)>,
    /// Those of `runs` that have not ended, oldest first.
    pub open: Vec<TaskId>,
    /// The last migrations, newest first.
    pub migrations: Vec<Migration>,
    /// The schedules by the name of their task.
    pub schedules: BTreeMap<String, Schedule>,
    /// Whether migrations may have run that a restore has lost. Holds until a release is deployed
    /// whose migration a person chose to run or to skip.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_lack_migrations: bool,
    /// Those of `migrations` that a person chose to skip, for a deploy that has not succeeded yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_migrations: Vec<TaskId>,
}

impl TaskHistory {
    /// Reads the record of a deployment, or returns an empty one.
    pub fn load<T: ReadTables>(
        tables: &T,
        pipeline: &PipelineName,
        environment: &EnvironmentName,
    ) -> Result<Self, TablesError> {
        let empty = Self {
            pipeline: pipeline.clone(),
            environment: environment.clone(),
            runs: Vec::new(),
            open: Vec::new(),
            migrations: Vec::new(),
            schedules: BTreeMap::new(),
            may_lack_migrations: false,
            skipped_migrations: Vec::new(),
        };
        Ok(tables.get(&empty.key())?.unwrap_or(empty))
    }

    /// Reads the runs that have not ended, oldest first.
    pub fn open_runs<T: ReadTables>(&self, tables: &T) -> Result<Vec<TaskRun>, TablesError> {
        self.open.iter().filter_map(|id| tables.get(&key(id.0)).transpose()).collect()
    }

    /// The migrations of releases after `goal`, oldest first. A rollback to `goal` does not undo
    /// them.
    pub fn migrations_since<'h>(
        &'h self,
        goal: &'h ReleaseId,
    ) -> impl Iterator<Item = &'h Migration> {
        self.migrations.iter().rev().filter(move |it| it.release > *goal && !it.is_undone)
    }
}

impl Record for TaskHistory {
    const TABLE: Table = Table::TaskHistories;

    fn key(&self) -> Key {
        key(self.pipeline.as_str()).then(self.environment.as_str())
    }
}

impl Record for TaskRun {
    const TABLE: Table = Table::TaskRuns;
    const HAS_USES: bool = true;

    fn key(&self) -> Key {
        key(self.id.0)
    }

    fn uses(&self) -> Uses {
        Uses {
            needed: self.is_open().then(|| self.release.clone()).into_iter().collect(),
            ..Uses::default()
        }
    }
}

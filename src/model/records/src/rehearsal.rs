//! What the rehearsal of a migration found, and the plan that follows from it. Nothing here may
//! hold any part of a recorded request, apart from the pattern of its route.

use std::fmt;

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{ReleaseId, ServiceName},
    text::cut,
    units::{Millis, Timestamp},
};

use crate::{
    data::Home,
    obstacle::Obstacle,
    statement::Statement,
    task::{Effect, TaskExit},
};

/// The most entries in each list of [`Findings`].
pub const FAILURES_MAX: usize = 5;
/// The most bytes of a name, a route or a place.
const NAME_BYTES_MAX: usize = 200;
/// The most bytes of a process's output.
const OUTPUT_BYTES_MAX: usize = 1500;

/// The rehearsal of a deploy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    /// The release that ran when it began. It is repeated if another one runs when the deploy is
    /// ready to start.
    pub against: Option<ReleaseId>,
    /// The target of its clone. None if it had none.
    pub target: Option<Home>,
    pub began_at: Timestamp,
    /// None while it runs.
    pub outcome: Option<RehearsalOutcome>,
}

/// How a rehearsal ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RehearsalOutcome {
    pub at: Timestamp,
    pub findings: Findings,
    pub plan: RehearsalPlan,
    /// For how long a switch would hold requests. None if the new release was not started.
    pub switch_time: Option<Millis>,
    /// The requests of the application in the last minute.
    pub requests_per_minute: u64,
    /// Why a person has to accept the plan. Empty if the deploy goes on by itself.
    pub doubts: Vec<Doubt>,
    pub accepted: Option<Statement>,
}

impl Rehearsal {
    /// The plan, once nothing more has to be decided.
    pub fn plan(&self) -> Option<RehearsalPlan> {
        self.outcome.as_ref().filter(|it| !it.needs_person()).map(|it| it.plan)
    }
}

impl RehearsalOutcome {
    /// Whether the deploy waits until a person accepts the plan.
    pub fn needs_person(&self) -> bool {
        !self.doubts.is_empty() && self.accepted.is_none()
    }
}

/// How a rehearsed deploy goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RehearsalPlan {
    /// As the pipeline file says, usually with a canary.
    Usual,
    /// Gateways hold requests while the old release stops, the migration runs and the new release
    /// starts.
    Switch,
    /// Not at all.
    Stop,
}

/// Why a plan needs a person.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Doubt {
    /// The migration blocks requests for longer than they can wait.
    LongLock,
    /// The switch holds requests for longer than they can wait.
    LongSwitch,
    /// The old release breaks, and the new one could not be started in the clone.
    UnknownSwitch,
    /// The environment is protected, and a switch has no canary.
    NoCanary,
}

/// What happened in the clone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// None if it did not run, or if its failure proves nothing.
    pub migration: Option<MigrationTrial>,
    /// The longest time for which the migration blocked requests or writes.
    pub lock: Option<Lock>,
    /// The changes of the schema that may break the old release.
    pub schema: Vec<SchemaChange>,
    /// The recorded requests that the old release answered twice before the migration.
    pub requests: u32,
    /// The old release after the migration.
    pub old: ReleaseTrial,
    pub new: ReleaseTrial,
    /// What was not rehearsed.
    pub obstacles: Vec<Obstacle>,
}

/// The run of the migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationTrial {
    pub took: Millis,
    pub effect: Effect,
    pub failure: Option<ProcessFailure>,
}

/// The end of a process that should have succeeded, or have become healthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessFailure {
    /// None if it kept running, and never passed its probe.
    pub exit: Option<TaskExit>,
    /// Its last lines, with secrets and the values of recorded requests masked.
    pub output: String,
}

/// A time in which the migration made others wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    pub time: Millis,
    /// None if only the delay of a request shows it.
    pub table: Option<String>,
}

/// One release on the migrated data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseTrial {
    /// The time until all its services passed their probes. None if they did not.
    pub start: Option<Millis>,
    /// The time that they took to stop.
    pub stop: Millis,
    pub not_started: Option<(ServiceName, ProcessFailure)>,
    /// How many of [`Findings::requests`] it failed.
    pub failed: u32,
    /// The first routes of those requests.
    pub routes: Vec<FailedRoute>,
}

impl ReleaseTrial {
    /// Whether the release does not work on the migrated data.
    pub fn is_broken(&self) -> bool {
        self.failed > 0 || self.not_started.is_some()
    }
}

/// A route that worked before the migration, and fails after it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRoute {
    pub service: ServiceName,
    /// Its pattern, such as `/orders/{id}`.
    pub route: String,
    /// None if no answer came.
    pub status: Option<u16>,
    /// The type of the exception that the service printed, without its message.
    pub exception: Option<String>,
    /// The file and the line of that exception.
    pub place: Option<String>,
}

/// A change of the schema after which statements of the old release may fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SchemaChange {
    /// The table was dropped or renamed.
    TableGone {
        table: String,
    },
    ColumnDropped {
        table: String,
        column: String,
    },
    ColumnRenamed {
        table: String,
        column: String,
        to: String,
    },
    TypeChanged {
        table: String,
        column: String,
        from: String,
        to: String,
    },
    /// The column is new or could be null, and now needs a value for which it has no default.
    ColumnRequired {
        table: String,
        column: String,
    },
}

/// Writes what follows "the migration", such as `drops orders.note`.
impl fmt::Display for SchemaChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TableGone { table } => write!(f, "drops or renames the table {table}"),
            Self::ColumnDropped { table, column } => write!(f, "drops {table}.{column}"),
            Self::ColumnRenamed { table, column, to } => {
                write!(f, "renames {table}.{column} to {to}")
            }
            Self::TypeChanged { table, column, from, to } => {
                write!(f, "changes {table}.{column} from {from} to {to}")
            }
            Self::ColumnRequired { table, column } => {
                write!(f, "requires a value for {table}.{column}, which has no default")
            }
        }
    }
}

impl Findings {
    /// The findings of a rehearsal in which nothing was tried.
    pub fn none(obstacle: Obstacle) -> Self {
        Self { obstacles: vec![obstacle], ..Self::default() }
    }

    /// Cuts lists and texts to the sizes that state keeps, whatever a target has sent.
    pub fn bounded(mut self) -> Self {
        self.schema.truncate(FAILURES_MAX);
        self.obstacles =
            self.obstacles.iter().take(FAILURES_MAX).map(Obstacle::as_reported).collect();
        let mut names = Vec::from_iter(self.lock.iter_mut().flat_map(|lock| &mut lock.table));
        names.extend(self.schema.iter_mut().flat_map(SchemaChange::names));

        let migration = self.migration.iter_mut().flat_map(|it| &mut it.failure);
        let mut failures = Vec::from_iter(migration);
        for ReleaseTrial { not_started, routes, .. } in [&mut self.old, &mut self.new] {
            failures.extend(not_started.iter_mut().map(|(_, failure)| failure));
            routes.truncate(FAILURES_MAX);
            for FailedRoute { route, exception, place, .. } in routes {
                names.extend([route].into_iter().chain(exception).chain(place));
            }
        }
        for ProcessFailure { exit, output } in failures {
            *output = cut(output, OUTPUT_BYTES_MAX);
            exit.take_if(|exit| matches!(exit, TaskExit::Decided { .. }));
            if let Some(TaskExit::NotStarted(why)) = exit {
                *why = cut(why, OUTPUT_BYTES_MAX);
            }
        }
        for name in names {
            *name = cut(name, NAME_BYTES_MAX);
        }
        self
    }
}

impl SchemaChange {
    fn names(&mut self) -> Vec<&mut String> {
        match self {
            Self::TableGone { table } => vec![table],
            Self::ColumnDropped { table, column } | Self::ColumnRequired { table, column } => {
                vec![table, column]
            }
            Self::ColumnRenamed { table, column, to } => vec![table, column, to],
            Self::TypeChanged { table, column, from, to } => vec![table, column, from, to],
        }
    }
}

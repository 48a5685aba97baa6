//! Runs the time-based work around releases: it advances freeze windows, queues scheduled tasks,
//! and advances open task runs. The model ensures that each of these happens once, even if several
//! leaders propose it.

use std::time::{Duration, Instant};

use crate::reconcile::{
    leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
};
use swell_records::{
    command::Action,
    fleet::Environment,
    protection::{Period, ProtectionAction},
    rollout::Deployment,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
    task::{OpenTask, TaskAction, TaskHistory, TaskRun},
};
use swell_rules::workload::task::{decide::due_step, release_of_jobs};
use swell_system::cron::{CronError, next_time, window_at};
use swell_values::{ids::DeploymentId, units::Timestamp};
use swell_wire::interfaces::ProposeError;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Maximum interval at which all schedules are read. This is how new schedules are found.
const SCHEDULES_EVERY: Duration = Duration::from_secs(5);

/// Reads the environments and the open runs in each round, and the schedules when one may be due.
#[derive(Default)]
pub(crate) struct CalendarTask {
    schedules_due: Option<Instant>,
}

impl CalendarTask {
    fn due<T: ReadTables>(
        &mut self,
        tables: &T,
        now: Timestamp,
    ) -> Result<Vec<Action>, TablesError> {
        let mut actions = Vec::new();
        tables.for_each(Scan::all(), |environment: Environment| {
            actions.extend(due_windows(environment, now))
        })?;
        for OpenTask { id } in tables.scan(&Scan::all(), SCAN_RECORDS_MAX)? {
            if let Some(run) = tables.get::<TaskRun>(&key(id.0))? {
                actions.extend(
                    due_step(tables, &run, now)?.map(|_| TaskAction::Advance { id }.into()),
                );
            }
        }

        if self.schedules_due.is_none_or(|due| due <= Instant::now()) {
            let mut wait = SCHEDULES_EVERY;
            for history in tables.scan::<TaskHistory>(&Scan::all(), SCAN_RECORDS_MAX)? {
                for (task, schedule) in
                    history.schedules.iter().filter(|(_, schedule)| schedule.served_until <= now)
                {
                    let after = schedule.served_until;
                    let due = next_time(&schedule.cron, &schedule.time_zone, after.0)
                        .map(Timestamp)
                        .map_err(|error| error.to_string());
                    let left =
                        due.as_ref().map_or(Duration::ZERO, |due| due.since(now).as_duration());
                    if left.is_zero() && !runs_jobs(tables, &history)? {
                        continue;
                    }
                    wait = wait.min(left);
                    let is_busy = history
                        .runs
                        .iter()
                        .any(|(id, name)| name == task && history.open.contains(id));
                    if left.is_zero() && !is_busy {
                        let environment = history.environment.clone();
                        let pipeline = history.pipeline.clone();
                        let task = task.clone();
                        actions.push(
                            TaskAction::RunScheduled { environment, pipeline, task, after, due }
                                .into(),
                        );
                    }
                }
            }
            self.schedules_due = Some(Instant::now() + wait);
        }
        Ok(actions)
    }
}

fn runs_jobs<T: ReadTables>(tables: &T, history: &TaskHistory) -> Result<bool, TablesError> {
    let id = DeploymentId::new(&history.pipeline, &history.environment);
    Ok(release_of_jobs(tables, &Deployment::load(tables, &id)?)?.is_some())
}

fn due_windows(
    Environment { name: environment, policy, .. }: Environment,
    now: Timestamp,
) -> impl Iterator<Item = Action> {
    policy.freeze_windows.into_iter().filter_map(move |window| {
        let is_over = now >= window.period.until;
        if !is_over && (window.is_open || now < window.period.from) {
            return None;
        }
        let next = match window_at(&window.from, &window.until, &window.time_zone, now.0) {
            Ok((from, until)) => Some(Period { from: Timestamp(from), until: Timestamp(until) }),
            Err(CronError::Past | CronError::Never) => None,
            Err(error) => {
                tracing::error!(%environment, window = window.name, %error, "failed to move a freeze window on, keeping it frozen");
                return None;
            }
        };
        Some(ProtectionAction::AdvanceWindow { environment: environment.clone(), name: window.name, period: window.period, next }.into())
    })
}

impl PeriodicTask for CalendarTask {
    const NAME: &'static str = "calendar";
    const FIRST_AFTER: Duration = CHECK_EVERY;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let actions = self.due(&context.node.view(), context.node.now())?;
        for action in actions {
            match context.propose(Self::NAME, action).await {
                // One deployment's rejected step must not block the others.
                Err(ProposeError::Rejected(rejection)) => {
                    tracing::warn!(%rejection, "failed to take a step that is due")
                }
                proposed => drop(proposed?),
            }
        }
        Ok(CHECK_EVERY)
    }
}

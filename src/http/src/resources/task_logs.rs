//! The output of a task's runs, in the form of a service's log. The servers store that output
//! without times, so each line gets the time at which its run started.

use futures::{Stream, StreamExt as _, stream};

use super::tasks::{may_read_output, whole_output};
use crate::{
    app::App,
    problem::Problem,
    streams::log_source::{Wanted, utc},
};
use swell_api::build::log::ServiceLogEntry;
use swell_raft::View;
use swell_records::{
    tables::{ReadTables as _, key},
    task::{TaskHistory, TaskRun},
};
use swell_rules::{authorization::access::Rights, workload::task::may_have_forgotten};
use swell_values::{
    ids::TaskId,
    principal::Principal,
    units::{ByteSize, Timestamp},
};
use swell_wire::{
    service_logs::{LogFilter, LogSearch},
    task::messages::OutputPart,
};

/// The runs to read, oldest first.
pub(super) struct TaskLog {
    runs: Vec<TaskRun>,
    /// Whether the task may have had earlier runs, which are no longer kept.
    may_lack_runs: bool,
}

impl TaskLog {
    /// The runs of the task `name`. `None` if there are none.
    pub fn of_task(
        view: &View,
        history: &TaskHistory,
        name: &str,
    ) -> Result<Option<Self>, Problem> {
        let mut runs = Vec::new();
        for (id, _) in history.runs.iter().rev().filter(|(_, task)| task == name) {
            runs.extend(view.get::<TaskRun>(&key(id.0))?);
        }
        let may_lack_runs = may_have_forgotten(history, name);
        Ok((!runs.is_empty()).then_some(Self { runs, may_lack_runs }))
    }

    /// The run `id`. `None` unless `history` has it.
    pub fn of_run(view: &View, history: &TaskHistory, id: TaskId) -> Result<Option<Self>, Problem> {
        if history.runs.iter().all(|(known, _)| *known != id) {
            return Ok(None);
        }
        let run = view.get::<TaskRun>(&key(id.0))?;
        Ok(run.map(|run| Self { runs: vec![run], may_lack_runs: false }))
    }

    /// Leaves out the runs on other targets.
    pub fn keep_target(&mut self, name: &str) {
        self.runs.retain(|run| run.target.as_ref().is_some_and(|(_, its)| its.as_str() == name));
    }

    /// The entries of each selected run, after notices on the runs that are left out. Only one
    /// run's output is in memory at a time.
    pub fn entries(
        mut self,
        app: App,
        mut wanted: Wanted,
        rights: &Rights,
        by: &Principal,
    ) -> impl Stream<Item = Vec<ServiceLogEntry>> + use<> {
        let now = app.node.now();
        wanted.filter.resolve(now);
        let mut notices = Vec::new();
        if let Some(oldest) = self.runs.first()
            && self.may_lack_runs
            && wanted.filter.since < oldest.created_at
        {
            let since = utc(oldest.created_at);
            notices.push(format!("runs of {} from before {since} are no longer kept", oldest.name));
        }

        self.runs.retain(|run| {
            let ended = run.ended_at.unwrap_or(now);
            run.started_at.is_some_and(|started| wanted.filter.overlaps(started, ended))
        });
        for run in self.runs.extract_if(.., |run| !may_read_output(run, rights, by)) {
            let name = &run.by.name;
            notices.push(format!("only {name} and admins may read the output of {}", run.id));
        }

        let runs = stream::iter(self.runs).then(move |run| {
            let app = app.clone();
            let wanted = wanted.clone();
            async move {
                match whole_output(&app, &run).await {
                    Some(output) => entries_of(&run, &output, &wanted),
                    None => vec![notice(format!(
                        "the output of {0} cannot be read now; `swell task logs {0}` tries again",
                        run.id
                    ))],
                }
            }
        });
        stream::iter([notices.into_iter().map(notice).collect::<Vec<_>>()]).chain(runs)
    }
}

fn entries_of(run: &TaskRun, output: &OutputPart, wanted: &Wanted) -> Vec<ServiceLogEntry> {
    let mut entries = Vec::new();
    if output.offset > 0 {
        let skipped = ByteSize(output.offset);
        let id = run.id;
        entries
            .push(notice(format!("the first {skipped} of the output of {id} are no longer kept")));
    }

    let text = String::from_utf8_lossy(&output.bytes);
    let lines = selected(&text, &wanted.filter);
    let earlier = wanted.tail.map_or(0, |tail| lines.len().saturating_sub(tail as usize));
    if earlier > 0 {
        let id = run.id;
        entries
            .push(notice(format!("{id} has {earlier} more lines before these; leave out --tail")));
    }
    let Timestamp(at) = run.started_at.unwrap_or(run.created_at);
    let target = run.target.as_ref().map(|(_, name)| name.to_string()).unwrap_or_default();
    entries.extend(lines.into_iter().skip(earlier).map(|line| ServiceLogEntry::Log {
        at,
        target: target.clone(),
        service: run.name.clone(),
        run: run.id.0,
        stderr: false,
        text: line.to_owned(),
        partial: false,
    }));
    entries
}

fn selected<'t>(text: &'t str, filter: &LogFilter) -> Vec<&'t str> {
    let search = filter.search.as_deref().and_then(LogSearch::new);
    text.lines().filter(|line| search.as_ref().is_none_or(|search| search.matches(line))).collect()
}

fn notice(text: String) -> ServiceLogEntry {
    ServiceLogEntry::Notice { text }
}

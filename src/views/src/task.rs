//! Builds the view of a task's run, with the reason for which it waits.

use swell_api::{reason::targets, rollout::task::TaskView};
use swell_records::{
    tables::{ReadTables, TablesError},
    task::TaskRun,
};
use swell_rules::workload::task::decide::{TaskWait, waits_for};

/// The view of `run`.
pub fn task_view<T: ReadTables>(tables: &T, run: TaskRun) -> Result<TaskView, TablesError> {
    let wait = waits_for(tables, &run)?;
    let mut view = TaskView::from(run);
    if let Some(wait) = wait {
        view.summary += &format!(": {}", explain(&wait));
    }
    Ok(view)
}

fn explain(wait: &TaskWait) -> String {
    match wait {
        TaskWait::EarlierMigration(run) => format!("the migration {run} must end first"),
        TaskWait::Data(target) => format!("its data is on {target}, which is out of service"),
        TaskWait::Targets(sample) => format!("it needs {}, now out of service", targets(sample)),
        TaskWait::Unplaced => "none runs its service, and `swell status` says why".to_owned(),
    }
}

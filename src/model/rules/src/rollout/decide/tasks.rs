//! Decides the verdicts of gates that depend on the run of a task.

use swell_pipeline_file::OnFailure;
use swell_records::{
    gate::Gate,
    release::{Release, release_key},
    rollout::{Evidence, RolloutHead, Verdict, WaitReason},
    tables::{ReadTables, TablesError, key},
    task::{TaskRun, TaskState},
};

use super::Next;
use crate::workload::task::decide::earlier_migration;

/// Returns the verdict for a task of the current step that has ended. Otherwise returns the wait
/// for a task that has not ended. None if the step has no task left.
pub(super) fn next<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Option<Next>, TablesError> {
    let mut waiting = None;
    for gate in rollout.pending.iter().copied().chain([rollout.gate]).filter(|gate| gate.is_task())
    {
        let id = rollout.tasks.iter().find(|(of, _)| *of == gate).map(|(_, id)| *id);
        let Some(run) = id.map(|id| tables.get::<TaskRun>(&key(id.0))).transpose()?.flatten()
        else {
            let evidence = Evidence::Task { run: None, name: gate.name().to_owned(), exit: None };
            return Ok(Some(Next::act(rollout.verdict_of(gate, Verdict::Pass, evidence))));
        };
        if run.is_open() {
            waiting = waiting.or(Some(Next::wait(wait_for(tables, run)?)));
            continue;
        }
        let verdict = if run.state == TaskState::Succeeded {
            Verdict::Pass
        } else {
            failure_of(tables, rollout, gate)?
        };
        let evidence = Evidence::Task { run: Some(run.id), name: run.name, exit: run.exit };
        return Ok(Some(Next::act(rollout.verdict_of(gate, verdict, evidence))));
    }
    Ok(waiting)
}

fn wait_for<T: ReadTables>(tables: &T, run: TaskRun) -> Result<WaitReason, TablesError> {
    let earlier = earlier_migration(tables, &run)?;
    let blocker = earlier.map(|id| tables.get::<TaskRun>(&key(id.0))).transpose()?.flatten();
    Ok(match blocker.into_iter().chain([run.clone()]).find(|run| run.state == TaskState::Unknown) {
        Some(TaskRun { id, name, exit, .. }) => WaitReason::TaskUnknown { run: id, name, exit },
        None => WaitReason::Task {
            run: run.id,
            name: run.name,
            state: run.state,
            target: run.target.map(|(_, name)| name),
            earlier,
        },
    })
}

fn failure_of<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    gate: Gate,
) -> Result<Verdict, TablesError> {
    let Gate::Command(place) = gate else { return Ok(Verdict::Fail) };
    let release: Option<Release> = tables.get(&release_key(&rollout.release))?;
    let gates = release
        .map(|release| release.file.deploy_to(&rollout.environment).gates)
        .unwrap_or_default();
    let pauses =
        gates.get(usize::from(place)).is_some_and(|gate| gate.on_failure() == OnFailure::Pause);
    Ok(if pauses { Verdict::Suspect } else { Verdict::Fail })
}

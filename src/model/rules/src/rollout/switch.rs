//! The switch: a deploy whose old release stops everywhere before the migration runs.
//!
//! Its steps come before the migration, and each is a stage in the deployment's record, from which
//! the desired states follow. Everything that may take long or fail comes first, while users are
//! still served. Only the last stage makes the gateways hold requests. Ending the switch always
//! means the same: the record goes, and targets without the new release run the old one again.

use roaring::RoaringBitmap;
use swell_analysis::Weight;
use swell_pipeline_file::Deploy;
use swell_records::{
    clone::RehearsalPlan,
    fleet::observation::{Observation, observation_key},
    gate::Gate,
    rejection::{Rejection, RuleError},
    release::Artifact,
    rollout::{
        Deployment, Rollout, RolloutHead, Unsplit,
        plan::PlannedWave,
        state::Step,
        switch::{Switch, SwitchStage, SwitchStep},
    },
    tables::{ReadTables, Tables, TablesError, key},
    task::{TaskHistory, TaskState, Trigger},
};
use swell_values::units::Millis;

use super::plan::steps::checks_of_bake;
use crate::{context::Context, workload::task};

/// How much longer than in the rehearsal the old release may take to stop, while users wait.
const STOP_MARGIN: Millis = Millis::from_secs(15);

/// Whether the rehearsal of `rollout` has chosen a switch.
pub(super) fn is_chosen(rollout: &RolloutHead) -> bool {
    rollout.clearance.rehearsal.as_ref().and_then(|it| it.plan()) == Some(RehearsalPlan::Switch)
}

/// Whether `rollout` is a switch that has started.
pub fn is_switch(rollout: &RolloutHead) -> bool {
    rollout.settings.unsplit == Some(Unsplit::Switch)
}

/// The stage that the step with `gate` begins.
pub(super) fn stage_of(gate: Gate) -> Option<SwitchStage> {
    match gate {
        Gate::Fetch => Some(SwitchStage::Fetch),
        Gate::StopWorkers => Some(SwitchStage::StopWorkers),
        Gate::Hold => Some(SwitchStage::Hold),
        _ => None,
    }
}

/// Whether users wait for the next steps of `rollout`, so that it must not be paused.
pub(super) fn holds_requests(rollout: &RolloutHead, deployment: &Deployment) -> bool {
    let is_held = deployment.switch.as_ref().is_some_and(|switch| {
        switch.step == SwitchStep { rollout: rollout.id, stage: SwitchStage::Hold }
    });
    is_held && !rollout.has_tried_release()
}

/// Turns the plan of `rollout` into one wave for all targets. The old release cannot take its users
/// back, so a failure after the migration waits for a person.
pub(super) fn replan(rollout: &mut Rollout, deploy: &Deploy) {
    let settings = &mut rollout.head.settings;
    settings.unsplit = Some(Unsplit::Switch);
    settings.irreversible = true;
    settings.canary = false;
    settings.in_place = false;
    settings.batched = false;
    settings.checks_regions = false;

    let step = |gate, checks| Step { gate, checks, weight: Weight::ZERO };
    let gates = [Gate::Fetch, Gate::StopWorkers, Gate::Hold, Gate::Before, Gate::Convergence];
    let mut steps = Vec::from(gates.map(|gate| step(gate, Vec::new())));
    let checks = checks_of_bake(deploy, settings);
    if !checks.is_empty() {
        steps.push(step(Gate::Bake, checks));
    }
    if deploy.after.is_some() {
        steps.push(step(Gate::After, Vec::new()));
    }

    let plan = &mut rollout.plan;
    let max_failures = plan.waves.last().map_or(0, |wave| wave.max_failures);
    plan.waves = vec![PlannedWave { targets: plan.targets(), region: None, max_failures, steps }];
}

/// The time within which the targets must have done their part of the present stage.
pub(super) fn deadline(rollout: &RolloutHead) -> Millis {
    if rollout.gate != Gate::Hold {
        return rollout.settings.batch_deadline;
    }
    let outcome = rollout.clearance.rehearsal.as_ref().and_then(|it| it.outcome.as_ref());
    let stop = outcome.map(|outcome| outcome.findings.old.stop).unwrap_or_default();
    Millis(STOP_MARGIN.0.saturating_add(stop.0)).min(rollout.settings.batch_deadline)
}

/// Begins the stage of the step that `rollout` is in, if that is one.
pub(super) fn begin_stage<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &RolloutHead,
) -> Result<(), RuleError> {
    let Some(stage) = stage_of(rollout.gate) else { return Ok(()) };
    let release = context.release(&rollout.release)?;
    let artifact: Option<Artifact> = context.tables.get(&key(release.artifact.hex().as_str()))?;
    let artifact = artifact.ok_or_else(|| Rejection::ArtifactDeleted(release.id.clone()))?;
    let services = release.file.service.iter();
    let images =
        services.filter_map(|(name, it)| Some((name.clone(), it.pinned.as_deref()?.clone())));

    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    deployment.switch = Some(Box::new(Switch {
        step: SwitchStep { rollout: rollout.id, stage },
        release: release.id.clone(),
        artifact,
        images: images.collect(),
    }));
    context.put_deployment(&mut deployment)?;
    if stage == SwitchStage::StopWorkers {
        task::lifecycle::stop_scheduled_runs(context, &deployment.id())?;
    }
    Ok(())
}

/// Ends the switch of `rollout`, if `deployment` has it. Returns whether it had.
pub(super) fn end(deployment: &mut Deployment, rollout: &RolloutHead) -> bool {
    deployment.switch.take_if(|switch| switch.step.rollout == rollout.id).is_some()
}

/// Those of `targets` that have not done their part of the present stage. Reads a record for each,
/// and stops at the first few.
pub(super) fn missing<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    const NAMED_MAX: u64 = 20;
    let id = rollout.deployment_id();
    let step = stage_of(rollout.gate).map(|stage| SwitchStep { rollout: rollout.id, stage });
    let mut missing = RoaringBitmap::new();
    for target in targets {
        let seen: Option<Observation> = tables.get(&observation_key(&id, target))?;
        // A target without a release runs nothing, and is not told of the switch.
        let is_busy = seen.is_some_and(|Observation { report, .. }| {
            report.switch != step && (report.release.is_some() || !report.instances.is_empty())
        });
        if is_busy && missing.insert(target) && missing.len() == NAMED_MAX {
            break;
        }
    }

    if rollout.gate == Gate::StopWorkers {
        let history = TaskHistory::load(tables, &id.pipeline, &id.environment)?;
        for run in history.open_runs(tables)? {
            if matches!(run.trigger, Trigger::Schedule(_)) && run.state == TaskState::Running {
                missing.extend(run.target_index().filter(|target| targets.contains(*target)));
            }
        }
    }
    Ok(missing)
}

//! Builds the full view of a rollout.

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use swell_api::{
    fleet::failure::FailedTargetView,
    open::Open,
    remedy,
    rollout::{Counts, RolloutView, SlowTargetView, WaveView, plan::TimingView, wait::RolloutWait},
    traffic::StepView,
};
use swell_records::{
    accessory::AccessoryRejection,
    fleet::{
        Environment,
        observation::{Observation, observation_key},
    },
    rejection::Rejection,
    release::{Release, release_key},
    remedy::Remedy,
    rollout::{
        BlockReason, Deployment, EndReason, FailedTarget, Rollout, RolloutHead, RolloutState,
        WaitReason, deployment_key,
    },
    tables::{ReadTables, TablesError, key},
    task::{TaskHistory, TaskRun},
};
use swell_rules::{
    authorization::policy::approvals_missing,
    monitoring::{condition::notices::needs_repair, remedy::for_wait},
    rollout::plan::{Timing, least_duration, least_rollback_duration},
    workload::data_at_risk::lost_by_abort,
};

use crate::{
    diagnosis,
    health::health_after,
    targets::{name_of, target_set},
    watch::watch_view,
};

/// How many targets of a wave are listed by name.
const WAVE_NAMED_MAX: usize = 20;

/// Number of slowest targets that are listed. They are chosen from the first `CHANGING_READ_MAX`
/// changing targets.
const SLOWEST_MAX: usize = 10;
const CHANGING_READ_MAX: usize = 200;

/// Adds what depends on the present state of the rollout's `deployment`.
pub fn add_deployment<T: ReadTables>(
    view: &mut RolloutView,
    tables: &T,
    rollout: &RolloutHead,
    deployment: Option<&Deployment>,
) -> Result<(), TablesError> {
    view.add_split(rollout, deployment);
    view.watch = deployment.and_then(watch_view).filter(|watch| watch.rollout == view.id);

    let hold = deployment.and_then(|deployment| deployment.hold.as_ref());
    let may_deploy = rollout.state == RolloutState::Blocked || rollout.state.is_forward();
    view.hold_stays = hold.is_some() && !(may_deploy && rollout.clearance.lifts(hold));

    if let Some(deployment) = deployment.filter(|it| it.rollout == Some(rollout.id)) {
        let file = lost_by_abort(tables, deployment, &rollout.release)?;
        view.data_at_risk = file.map(|file| format!("going back discards {file}"));
    }

    if rollout.state != RolloutState::Failed {
        return Ok(());
    }
    let is_repaired = match deployment {
        Some(deployment) => !needs_repair(tables, deployment, rollout.id)?,
        None => true,
    };
    if is_repaired {
        view.needs_person = false;
        view.waits_for = None;
        view.wait_code = None;
    }
    Ok(())
}

/// The rollout with its waves, failures and timing.
pub fn full_rollout<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    wait: Option<RolloutWait>,
) -> Result<RolloutView, TablesError> {
    let mut remedies = remedies_of_wait(tables, rollout, wait.as_ref())?;
    remedies.extend(crate::rehearsal::remedies_after_stop(tables, rollout)?);
    let mut view = RolloutView::brief(rollout, wait);
    view.hint = diagnosis::hint(None, &remedies);
    view.remedies = remedy::views(&remedies);
    view.health = health_after(tables, rollout)?;
    if rollout.state == RolloutState::Deployed {
        view.addresses = Some(crate::domain::addresses_view(tables, &rollout.deployment_id())?);
    }
    if !rollout.sets.unreached.is_empty() {
        view.unreached = Some(target_set(tables, &rollout.sets.unreached, WAVE_NAMED_MAX)?);
    }
    view.replaced_secrets = crate::secret::replaced_secrets(tables, rollout)?;
    let deployment: Option<Deployment> =
        tables.get(&deployment_key(&rollout.environment, &rollout.pipeline))?;
    add_deployment(&mut view, tables, rollout, deployment.as_ref())?;

    // Show the current stable release, because other rollouts may have changed it while this
    // one was blocked.
    if let Some(deployment) = deployment.as_ref()
        && rollout.state == RolloutState::Blocked
    {
        view.stable = deployment.stable.as_ref().map(ToString::to_string);
    }

    view.quarantined =
        Some(deployment.is_some_and(|deployment| deployment.is_quarantined(&rollout.release)));
    for number in 0..rollout.plan.waves.len() as u32 {
        view.waves.push(wave(tables, rollout, number)?);
    }
    let accessory = failed_accessory_start(tables, rollout)?;
    for kept in &accessory.as_ref().unwrap_or(rollout).failures {
        view.failures.push(failed_target(tables, kept)?);
    }

    if let Some(environment) = tables.get::<Environment>(&key(rollout.environment.as_str()))?
        && rollout.state == RolloutState::Blocked
    {
        view.approvals_missing = approvals_missing(&environment.policy.protection, rollout);
    }
    if rollout
        .plan
        .waves
        .iter()
        .flat_map(|wave| &wave.steps)
        .any(|step| step.checks.iter().chain([&step.gate]).any(|gate| gate.is_task()))
    {
        for (id, _) in
            TaskHistory::load(tables, &rollout.pipeline, &rollout.environment)?.runs.iter().rev()
        {
            view.tasks.extend(
                tables
                    .get::<TaskRun>(&key(id.0))?
                    .filter(|run| run.rollout() == Some(rollout.id))
                    .map(Into::into),
            );
        }
    }

    view.slowest = slowest(tables, rollout)?;
    let release: Option<Release> = tables.get(&release_key(&rollout.release))?;
    view.timing = release.map(|release| {
        let timing = Timing::of(&release.file, &release.file.deploy_to(&rollout.environment));
        let mut timing = timing.within(&rollout.settings, rollout.stable.as_ref());
        if rollout.clearance.bakes_skipped.is_some() {
            timing.bake = Default::default();
        }
        TimingView {
            min_duration_ms: least_duration(&rollout.plan, &timing).0,
            min_rollback_ms: least_rollback_duration(&rollout.plan, &timing).0,
        }
    });
    Ok(view)
}

fn remedies_of_wait<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    wait: Option<&RolloutWait>,
) -> Result<Vec<Remedy>, TablesError> {
    match wait {
        Some(RolloutWait::Reason(reason)) => for_wait(tables, rollout, reason),
        Some(RolloutWait::BehindPaused(earlier)) => {
            for_wait(tables, rollout, &WaitReason::Blocked(BlockReason::Rollout(*earlier)))
        }
        Some(RolloutWait::ActorFailing(_)) | None => Ok(Vec::new()),
    }
}

fn wave<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    number: u32,
) -> Result<WaveView, TablesError> {
    let planned = &rollout.plan.waves[number as usize];
    let counts = Counts::of(rollout, &planned.targets);
    let failed = &planned.targets & &rollout.sets.failed;
    Ok(WaveView {
        number: number + 1,
        region: planned.region.clone(),
        state: Open::Known(rollout.wave_status(number)),
        targets: target_set(tables, &planned.targets, WAVE_NAMED_MAX)?,
        counts,
        failed: target_set(tables, &failed, WAVE_NAMED_MAX)?,
        steps: StepView::all(&planned.steps, &rollout.settings),
    })
}

/// The rollout of the accessory whose failure to start has canceled `rollout`.
fn failed_accessory_start<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Option<Rollout>, TablesError> {
    let Some(EndReason::Rejected(rejection)) = &rollout.end_reason else { return Ok(None) };
    let Rejection::Accessory(rejection) = &**rejection else { return Ok(None) };
    match **rejection {
        AccessoryRejection::NotStarted { rollout, .. } => Rollout::load(tables, rollout),
        _ => Ok(None),
    }
}

fn slowest<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<Vec<SlowTargetView>, TablesError> {
    if !rollout.state.is_forward() {
        return Ok(Vec::new());
    }
    let sets = &rollout.sets;
    let mut changing = Vec::new();
    for target in (&sets.changed - &sets.healthy - &sets.failed).iter().take(CHANGING_READ_MAX) {
        let last: Option<Observation> =
            tables.get(&observation_key(&rollout.deployment_id(), target))?;
        let last = last.filter(|last| last.report.release.as_ref() == Some(&rollout.release));
        changing.push((target, last));
    }

    changing.sort_by_key(|(_, last)| last.as_ref().map(|last| last.at));
    let view = |(target, last): (u32, Option<Observation>)| {
        Ok(SlowTargetView {
            target: name_of(tables, target)?,
            progress: last.as_ref().map(|last| last.report.progress).map(Open::Known),
            since: last.as_ref().map(|last| last.at.0),
            problem: last.and_then(|last| last.report.failure).map(|failure| failure.reason),
        })
    };
    changing.into_iter().take(SLOWEST_MAX).map(view).collect()
}

fn failed_target<T: ReadTables>(
    tables: &T,
    kept: &FailedTarget,
) -> Result<FailedTargetView, TablesError> {
    Ok(FailedTargetView {
        target: name_of(tables, kept.target)?,
        reverting: kept.reverting,
        at: kept.at.0,
        failure: kept.failure.clone().into(),
    })
}

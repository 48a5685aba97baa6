//! Applies the request for a restart, and the restart's steps. [`crate::rollout::restart_steps`]
//! decides the steps.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use swell_records::{
    event::{DataKey, EventKind},
    fleet::{Target, connected_of, cordoned_of, members},
    rejection::{Rejection, RuleError},
    rollout::{Deployment, Healing, Restart, RestartState, Setting},
    tables::{Tables, key},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName, TargetName},
    subject::Subject,
};

use super::traffic;
use crate::{
    context::{Context, invalid},
    rollout::{
        healing,
        restart_steps::{RestartStep, due_for_setting, due_step},
    },
    workload::{
        assignment::assigned_sets,
        availability::batch_answers,
        data_at_risk,
        placement::AssignedInstances,
        precedence::{self, Activity},
    },
};

/// Begins a restart. A freeze does not forbid restarts, because no release changes. A cordoned
/// target is restarted only if the request names it.
pub(crate) fn request<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    pipeline: &PipelineName,
    target: Option<&TargetName>,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    let deployment = context.deployment(name, pipeline)?;
    precedence::check(&deployment, Activity::Restart)?;
    let subject = Subject::Environment(context.environment(name)?.name);
    if deployment.open_restart().is_some() {
        return Err(Rejection::Restarting {
            environment: subject,
            pipeline: Subject::Pipeline(pipeline.clone()),
        }
        .into());
    }

    let assigned = assigned_sets(&deployment, None, &members(context.tables, name)?);
    if deployment.stable.is_none() && assigned.is_empty() {
        return Err(Rejection::NotDeployed {
            environment: name.clone(),
            pipeline: pipeline.clone(),
        }
        .into());
    }

    let running = if pipeline.is_accessory() {
        AssignedInstances::of(context.tables, &deployment)?.targets
    } else {
        assigned.into_values().fold(RoaringBitmap::new(), |all, targets| all | targets)
    };
    let waiting = match target {
        Some(target) => running & RoaringBitmap::from([context.target(target)?.index]),
        None => &running - cordoned_of(context.tables, &running)?,
    };
    if waiting.is_empty() {
        return Err(match target {
            Some(target) => {
                invalid("target", format!("{target} does not run {pipeline} in {name}"))
            }
            None => {
                invalid("pipeline", format!("{pipeline} runs on no uncordoned target of {name}"))
            }
        });
    }
    if !context.allows_data_loss {
        data_at_risk::check_restart(context.tables, &deployment, &waiting)?;
    }
    begin(context, deployment, waiting, target, why)
}

/// Begins a restart of the targets that hold an outdated setting. Does nothing if there are none,
/// or if the restart has to wait.
pub(super) fn renew_setting<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
) -> Result<(), RuleError> {
    let deployment = Deployment::load(context.tables, id)?;
    let waiting = due_for_setting(context.tables, &deployment)?;
    if !waiting.is_empty() {
        let why = match deployment.outdated.setting {
            Setting::Password => "the password of an accessory has changed".to_owned(),
            Setting::Address => "its public address has changed".to_owned(),
        };
        begin(context, deployment, waiting, None, Some(&why))?;
    }
    Ok(())
}

/// Begins a round of healing with some of `targets`. Does nothing if the next round may not begin
/// yet.
pub(crate) fn heal<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    pipeline: &PipelineName,
    targets: &RoaringBitmap,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(name.clone());
    let mut deployment = context.deployment(name, pipeline)?;
    if !deployment.is_in_use() || !precedence::allows(&deployment, Activity::Healing) {
        return Ok(subject);
    }
    let Some(round) = healing::next_round(&deployment, context.at) else { return Ok(subject) };

    let members = members(context.tables, name)?;
    let mut chosen = BTreeSet::new();
    for index in healing::targets_of_round(round, &(targets & &members), members.len()) {
        chosen.extend(context.tables.get::<Target>(&key(index))?.map(|target| target.info.name));
    }
    if chosen.is_empty() {
        return Ok(subject);
    }

    let event = context.event(subject.clone(), EventKind::EnvironmentRestartRequested);
    event.data(DataKey::Pipeline, pipeline).data(DataKey::Targets, chosen.len());
    event.why("its probes keep failing");
    if let Some(only) = chosen.first()
        && chosen.len() == 1
    {
        event.data(DataKey::Target, only);
    }
    deployment.healing = Some(Healing { round, targets: chosen, at: context.at });
    context.put_deployment(&mut deployment)?;
    Ok(subject)
}

fn begin<T: Tables>(
    context: &mut Context<'_, T>,
    mut deployment: Deployment,
    waiting: RoaringBitmap,
    target: Option<&TargetName>,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(deployment.environment.clone());
    let event = context.event(subject.clone(), EventKind::EnvironmentRestartRequested);
    event
        .data(DataKey::Pipeline, &deployment.pipeline)
        .data(DataKey::Targets, waiting.len())
        .why_given(why);
    if let Some(target) = target {
        event.data(DataKey::Target, target);
    }

    // The new instances need the ports of the warm release.
    traffic::end_warm_time(context, &mut deployment);
    deployment.restart = Some(Restart {
        number: context.index,
        state: RestartState::Restarting,
        total: waiting.len(),
        waiting,
        batch: RoaringBitmap::new(),
        restarted: 0,
        by: context.principal.clone(),
        at: context.at,
    });
    context.put_deployment(&mut deployment)?;
    Ok(subject)
}

/// Takes the restart's next step if one is due, and does nothing otherwise.
pub(crate) fn advance<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    pipeline: &PipelineName,
    overdue: &RoaringBitmap,
) -> Result<Subject, RuleError> {
    let mut deployment = context.deployment(name, pipeline)?;
    if let Some(step) = due_step(context.tables, &deployment, overdue)? {
        take_step(context, &mut deployment, step)?;
        context.put_deployment(&mut deployment)?;
    } else {
        renew_setting(context, &deployment.id())?;
    }
    Ok(Subject::Environment(name.clone()))
}

/// Ends the open restart as superseded, without waiting for its current batch.
pub(super) fn supersede<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
) -> Result<(), RuleError> {
    take_step(context, deployment, RestartStep::End(RestartState::Superseded))
}

fn take_step<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
    step: RestartStep,
) -> Result<(), RuleError> {
    let Some(mut restart) = deployment.open_restart().cloned() else { return Ok(()) };
    let healthy = batch_answers(&restart, context.tables, &deployment.id())?.healthy;
    restart.restarted += healthy.len();
    restart.batch -= healthy;

    let subject = Subject::Environment(deployment.environment.clone());
    let event = match step {
        RestartStep::Batch(batch) => {
            deployment.outdated.targets -= &batch;
            restart.waiting -= &batch;
            restart.batch = batch;
            context.event(subject, EventKind::EnvironmentRestartAdvanced)
        }
        RestartStep::End(state) => {
            if state == RestartState::Failed && !deployment.outdated.is_empty() {
                // The new value may be the wrong one, so a person decides about the others.
                deployment.outdated.targets -= connected_of(context.tables, &restart.waiting)?;
            }
            restart.state = state;
            restart.waiting = RoaringBitmap::new();
            context
                .event(subject, EventKind::EnvironmentRestartEnded)
                .moved(RestartState::Restarting.name(), state.name())
        }
    };

    event
        .data(DataKey::Pipeline, &deployment.pipeline)
        .data(DataKey::Healthy, restart.restarted)
        .data(DataKey::Targets, restart.total);
    deployment.restart = Some(restart);
    Ok(())
}

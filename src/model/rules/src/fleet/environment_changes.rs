//! Applies the commands that change an environment's members, undeploy a pipeline, or rename or
//! remove an environment. The records that depend on the environment have already been checked.

use roaring::RoaringBitmap;
use swell_records::{
    event::{DataKey, EventKind},
    fleet::{Environment, EnvironmentMembers, chunk::change_set, members},
    rejection::{Rejection, RuleError},
    rollout::{BlockReason, Deployment, deployed::deployments_in},
    tables::{Record, Tables, key},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName},
    subject::Subject,
    units::Timestamp,
};

use crate::{
    authorization::{policy::freeze, shared_targets},
    context::Context,
    control_plane::detachment,
    workload::{
        placement, port_leases,
        secret::lifecycle::{remove_values_of, rename_environment},
        task,
    },
};

/// Makes `after` the members of an environment that has no running rollout. New members follow the
/// stable releases, as they do after a join. Former members are only marked as leaving.
pub(super) fn set_members<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &mut Environment,
    after: &RoaringBitmap,
) -> Result<(), RuleError> {
    let before = members(context.tables, &environment.name)?;
    let coming = after - &before;
    shared_targets::check(context.tables, environment, &coming)?;
    environment.leaving = &before - after;
    environment.target_count = before.len() + coming.len();
    let none = RoaringBitmap::new();
    change_set::<EnvironmentMembers, _>(context.tables, &environment.name, &coming, &none)?;

    let mut releases = Vec::new();
    for deployment in deployments_in(context.tables, &environment.name)? {
        if let Some(stable) = deployment.stable.as_ref()
            && before != *after
        {
            check_not_frozen(environment, context.at)?;
            releases.push((environment.name.clone(), context.release(stable)?));
        }
    }
    port_leases::lease_all(context.tables, &coming, &releases)
}

fn check_not_frozen(environment: &Environment, now: Timestamp) -> Result<(), Rejection> {
    let name = environment.name.clone();
    match freeze(environment, now) {
        None => Ok(()),
        Some(BlockReason::Window { name: window, .. }) => {
            Err(Rejection::FrozenByWindow { environment: name, window })
        }
        Some(_) => Err(Rejection::Frozen(Subject::Environment(name))),
    }
}

/// Removes the pipeline from the routes and the desired states. Its ports are freed at once. That
/// is safe because an agent never gives an instance a port that another instance still uses.
pub(super) fn undeploy<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    pipeline: &PipelineName,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(name.clone());
    let mut deployment = context.deployment(name, pipeline)?;
    // A restored state may lack the pipeline and the environment of a detached deployment.
    let environment: Option<Environment> = context.tables.get(&key(name.as_str()))?;
    if !deployment.is_detached() {
        context.environment(name)?;
        context.pipeline(&pipeline.owner())?;
    }

    context.check_revision(&subject, environment.as_ref().map_or(0, |known| known.revision))?;
    if deployment.history.is_empty() && !deployment.is_detached() {
        return Err(Rejection::NotDeployed {
            environment: name.clone(),
            pipeline: pipeline.clone(),
        }
        .into());
    }

    if let Some(environment) = &environment {
        check_not_frozen(environment, context.at)?;
    }

    let event = context.event(subject.clone(), EventKind::EnvironmentPipelineUndeployed);
    event.data(DataKey::Pipeline, pipeline).why_given(why);
    if let Some(stable) = &deployment.stable {
        event.data(DataKey::Release, stable);
    }

    detachment::attach::undeployed(context, &deployment)?;
    task::lifecycle::forget(context, pipeline, name)?;
    context.delete_deployment(&deployment)?;
    deployment.placement = placement::after_undeploy(context.tables, &deployment)?;
    context.keep_safeguards(name, pipeline, &deployment)?;

    let targets = context.all_targets();
    port_leases::free_all(context.tables, &targets, &DeploymentId::new(pipeline, name))?;
    Ok(subject)
}

pub(super) fn rename<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    to: &EnvironmentName,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(to.clone());
    if context.tables.get::<Environment>(&key(to.as_str()))?.is_some() {
        return Err(Rejection::Exists(subject).into());
    }

    let (environment, members, deployments) = take(context, name)?;
    context.tables.put(&Environment {
        name: to.clone(),
        first_name: environment.first_name.clone().or(Some(name.clone())),
        revision: context.index,
        ..environment
    })?;
    change_set::<EnvironmentMembers, _>(context.tables, to, &members, &RoaringBitmap::new())?;
    for deployment in deployments {
        context.keep_safeguards(to, &deployment.pipeline, &deployment)?;
    }

    rename_environment(context, name, to)?;
    shared_targets::follow_environment(context.tables, name, Some(to), context.index)?;
    crate::network::domain::lifecycle::follow_environment(context, name, Some(to))?;
    crate::authorization::ownership::follow_environment(context.tables, name, Some(to))?;
    crate::workload::data::relocate(context.tables, |id| {
        (id.environment == *name).then(|| Some(DeploymentId::new(&id.pipeline, to)))
    })?;
    task::lifecycle::relocate(context, |at, pipeline| {
        (at == name).then(|| Some((to.clone(), pipeline.clone())))
    })?;
    context.event(subject.clone(), EventKind::EnvironmentRenamed).moved(name, to);
    Ok(subject)
}

pub(super) fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
) -> Result<Subject, RuleError> {
    take(context, name)?;
    remove_values_of(context, name)?;
    shared_targets::follow_environment(context.tables, name, None, context.index)?;
    crate::network::domain::lifecycle::follow_environment(context, name, None)?;
    crate::authorization::ownership::follow_environment(context.tables, name, None)?;
    let subject = Subject::Environment(name.clone());
    crate::workload::data::relocate(context.tables, |id| {
        (id.environment == *name).then_some(None)
    })?;
    task::lifecycle::relocate(context, |at, _| (at == name).then_some(None))?;
    context.event(subject.clone(), EventKind::EnvironmentRemoved);
    Ok(subject)
}

/// Deletes an environment that runs nothing, and returns it with its members and its deployments.
fn take<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
) -> Result<(Environment, RoaringBitmap, Vec<Deployment>), RuleError> {
    let environment = context.environment(name)?;
    context.check_revision(&Subject::Environment(name.clone()), environment.revision)?;
    let members = members(context.tables, name)?;
    let deployments = deployments_in(context.tables, name)?;
    change_set::<EnvironmentMembers, _>(context.tables, name, &RoaringBitmap::new(), &members)?;
    deployments
        .iter()
        .try_for_each(|deployment| task::lifecycle::forget(context, &deployment.pipeline, name))?;
    deployments.iter().try_for_each(|deployment| context.delete_deployment(deployment))?;

    let targets = context.all_targets();
    for deployment in &deployments {
        port_leases::free_all(context.tables, &targets, &deployment.id())?;
    }
    context.tables.delete::<Environment>(&environment.key())?;
    Ok((environment, members, deployments))
}

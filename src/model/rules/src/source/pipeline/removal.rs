//! Claims and releases pipeline names, which covers removing and renaming pipelines. A rename is a
//! removal with a successor. The pipeline's history is handled afterward, in the steps of a
//! [`Cleanup`].

use swell_records::{
    build::BuildByPipeline,
    event::EventKind,
    fleet::observed,
    lifecycle::{Cleanup, ReleaseNumbers, Successor},
    pipeline::{ConsideredRef, Pipeline},
    rejection::{Rejection, RuleError},
    release::{Release, release_key},
    rollout::deployments_with_accessories,
    tables::{Record, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
    team::Owned,
};
use swell_values::{
    ids::DeploymentId,
    ids::{PipelineName, ReleaseId},
    subject::Subject,
};

use crate::{
    authorization::ownership,
    context::{Context, invalid},
    control_plane::lifecycle::cleanup::{check_cleaned, copy_release},
    source::trigger::apply::hand_over,
    workload::{port_leases, secret::lifecycle::replace_pipeline, task},
};

/// Claims an unused pipeline name, and returns the first release number that has never been used
/// under that name.
pub(super) fn take_name<T: Tables>(tables: &mut T, name: &PipelineName) -> Result<u64, RuleError> {
    let subject = Subject::Pipeline(name.clone());
    let by_name = key(name.as_str());
    if tables.get::<Pipeline>(&by_name)?.is_some() {
        return Err(Rejection::Exists(subject).into());
    }
    check_cleaned(tables, &subject)?;
    let Some(used) = tables.get::<ReleaseNumbers>(&by_name)? else { return Ok(1) };
    tables.delete::<ReleaseNumbers>(&by_name)?;
    Ok(used.next_release)
}

pub(super) fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    name: &PipelineName,
) -> Result<Subject, RuleError> {
    let pipeline = changeable(context, name)?;
    give_up(context, &pipeline, None)?;
    let subject = Subject::Pipeline(pipeline.name);
    context.event(subject.clone(), EventKind::PipelineRemoved);
    Ok(subject)
}

/// Renames a pipeline. Everything that builds and deploys need moves to the new name immediately:
/// settings, considered refs, retained releases and quarantines.
pub(super) fn rename<T: Tables>(
    context: &mut Context<'_, T>,
    name: &PipelineName,
    to: &PipelineName,
) -> Result<Subject, RuleError> {
    let pipeline = changeable(context, name)?;
    let shift = take_name(context.tables, to)?.saturating_sub(pipeline.first_release);
    ownership::rename(context.tables, &Owned::Pipeline(name.clone()), Owned::Pipeline(to.clone()))?;
    let successor = Successor { name: to.clone(), shift };
    let first_release = pipeline.first_release + shift;
    let next_release = pipeline.next_release + shift;
    let default_release = pipeline.default_release.map(|number| number + shift);
    context.tables.put(&Pipeline {
        name: to.clone(),
        first_name: pipeline.first_name.clone().or(Some(name.clone())),
        first_release,
        next_release,
        default_release,
        revision: context.index,
        ..pipeline.clone()
    })?;

    for considered in take_considered(context.tables, name)? {
        context.tables.put(&ConsideredRef { pipeline: to.clone(), ..considered })?;
    }
    let mut used: Vec<ReleaseId> = pipeline.uses().needed.into_iter().collect();
    for mut deployment in deployments_with_accessories(context.tables, name)? {
        if let Some(accessory) = deployment.pipeline.accessory() {
            // Its releases are not moved. The place of its data is, so that it never starts empty.
            let renamed = to.with_accessory(&accessory);
            let renamed = renamed.map_err(|error| invalid("name", error.to_string()))?;
            deployment.quarantined.clear();
            context.keep_safeguards(&deployment.environment, &renamed, &deployment)?;
            continue;
        }

        for kept in &mut deployment.quarantined {
            used.push(kept.release.clone());
            kept.release = successor.release(&kept.release);
        }
        context.keep_safeguards(&deployment.environment, to, &deployment)?;
    }

    for id in used {
        // If the retention was raised, it may cover releases that are already archived.
        if let Some(release) = context.tables.get::<Release>(&release_key(&id))? {
            copy_release(context.tables, &release, &successor)?;
        }
    }

    give_up(context, &pipeline, Some(successor))?;
    let subject = Subject::Pipeline(to.clone());
    context.event(subject.clone(), EventKind::PipelineRenamed).moved(name, to);
    Ok(subject)
}

/// Reads a pipeline that is about to be changed. The pipeline must have the expected revision, and
/// no cleanup may still be moving its history.
pub(super) fn changeable<T: Tables>(
    context: &Context<'_, T>,
    name: &PipelineName,
) -> Result<Pipeline, RuleError> {
    let pipeline = context.pipeline(name)?;
    let subject = Subject::Pipeline(name.clone());
    context.check_revision(&subject, pipeline.revision)?;
    check_cleaned(context.tables, &subject)?;
    Ok(pipeline)
}

/// Deletes a pipeline that is not deployed anywhere, and starts the cleanup of its history.
fn give_up<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &Pipeline,
    successor: Option<Successor>,
) -> Result<(), RuleError> {
    let name = &pipeline.name;
    let targets = context.all_targets();
    hand_over(context.tables, name, successor.as_ref().map(|successor| &successor.name))?;
    take_considered(context.tables, name)?;
    for deployment in deployments_with_accessories(context.tables, name)? {
        task::lifecycle::forget(context, &deployment.pipeline, &deployment.environment)?;
        port_leases::free_all(context.tables, &targets, &deployment.id())?;
        context.delete_deployment(&deployment)?;
    }

    context.tables.delete::<Pipeline>(&pipeline.key())?;
    replace_pipeline(context, name, successor.as_ref().map(|successor| &successor.name))?;
    let renamed = successor.as_ref().map(|successor| &successor.name);
    ownership::follow_pipeline(context, name, renamed)?;
    crate::network::domain::lifecycle::follow_pipeline(context, name, renamed)?;
    crate::workload::data::relocate(context.tables, |id| {
        (id.pipeline == *name).then(|| renamed.map(|to| DeploymentId::new(to, &id.environment)))
    })?;
    task::lifecycle::relocate(context, |at, of| {
        (of == name).then(|| renamed.map(|to| (at.clone(), to.clone())))
    })?;

    let has_releases = pipeline.next_release > 1;
    if has_releases {
        observed::forget_pipeline(context.tables, &targets, name)?;
        context
            .tables
            .put(&ReleaseNumbers { pipeline: name.clone(), next_release: pipeline.next_release })?;
    }
    if has_releases
        || !context.tables.scan::<BuildByPipeline>(&Scan::prefix(pipeline.key()), 1)?.is_empty()
    {
        context.tables.put(&Cleanup { subject: Subject::Pipeline(name.clone()), successor })?;
    }
    Ok(())
}

/// Deletes the refs that a pipeline has considered, and returns them. Their number is bounded by
/// the limit on a repository's refs.
pub(super) fn take_considered<T: Tables>(
    tables: &mut T,
    name: &PipelineName,
) -> Result<Vec<ConsideredRef>, TablesError> {
    let all: Vec<ConsideredRef> =
        tables.scan(&Scan::prefix(key(name.as_str())), SCAN_RECORDS_MAX)?;
    for considered in &all {
        tables.delete::<ConsideredRef>(&considered.key())?;
    }
    Ok(all)
}

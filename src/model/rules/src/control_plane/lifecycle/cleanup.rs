//! Deletes the history of a removed pipeline, or moves that of a renamed one, in steps of bounded
//! cost.

use swell_records::{
    archive::ArchiveEntry,
    build::{Build, BuildByCommit, BuildByPipeline, cache::SavedCache, index},
    event::EventKind,
    fleet::observation::Observation,
    fleet::observed::forget_pipeline,
    lifecycle::{Cleanup, Successor},
    rejection::{Rejection, RuleError},
    release::{
        Artifact, ArtifactByPipeline, ArtifactExpiry, ArtifactUse, Release, put_artifact,
        release_key,
    },
    rollout::{RolloutByPipeline, deployed::records_of_accessories, record},
    tables::{Archivable, Key, ReadTables, Record, Scan, Tables, key},
};
use swell_values::{
    ids::{BuildId, PipelineName},
    subject::Subject,
};

use crate::{
    artifact::release::uses,
    context::Context,
    control_plane::archive::apply::{remove_build, remove_release},
    workload::secret,
};

/// Maximum number of builds, rollouts, releases, artifacts or reports that one step handles.
pub(crate) const CLEANED_AT_ONCE_MAX: usize = 200;

/// Rejects a name whose records are still being deleted or moved.
pub(crate) fn check_cleaned<T: ReadTables>(tables: &T, subject: &Subject) -> Result<(), RuleError> {
    if Cleanup::is_running(tables, subject)? {
        Err(Rejection::CleaningUp(subject.clone()).into())
    } else {
        Ok(())
    }
}

/// Takes the next step of a cleanup. When a step finds nothing left, it frees the name.
pub(crate) fn step<T: Tables>(
    context: &mut Context<'_, T>,
    subject: &Subject,
) -> Result<Subject, RuleError> {
    let Some(cleanup) = context.tables.get::<Cleanup>(&Cleanup::key_of(subject))? else {
        return Ok(subject.clone());
    };
    let to = cleanup.successor.as_ref();

    // In this order, a record is removed only after the records that refer to it.
    let has_cleaned = match subject {
        Subject::Pipeline(name) => {
            of_accessories(context, name)?
                || some(context, name, |context, listed: BuildByPipeline| {
                    build(context, listed.build, to)
                })?
                || some(context, name, |context, listed| rollout(context, listed, to))?
                || some(context, name, |context, kept| release(context, kept, to))?
                || some(context, name, |context, listed| artifact(context, listed, to))?
                || some(context, name, |context, saved: SavedCache| {
                    Ok(saved.remove(context.tables)?)
                })?
                || some(context, name, observation)?
        }
        _ => false,
    };

    if !has_cleaned {
        context.tables.delete::<Cleanup>(&cleanup.key())?;
        context.event(subject.clone(), EventKind::CleanupFinished);
    }
    Ok(subject.clone())
}

/// Deletes the next records of the accessories of `owner`, and returns whether there were any.
fn of_accessories<T: Tables>(
    context: &mut Context<'_, T>,
    owner: &PipelineName,
) -> Result<bool, RuleError> {
    if let Some(RolloutByPipeline { pipeline, .. }) = first_of_accessories(context, owner)? {
        return some(context, &pipeline, |context, listed| rollout(context, listed, None));
    }
    if let Some(Release { id, .. }) = first_of_accessories(context, owner)? {
        return some(context, &id.pipeline, |context, kept| release(context, kept, None));
    }

    let Some(Observation { report, .. }) = first_of_accessories(context, owner)? else {
        return Ok(false);
    };
    let targets = context.all_targets();
    forget_pipeline(context.tables, &targets, &report.pipeline)?;
    some(context, &report.pipeline, observation)
}

fn first_of_accessories<T: Tables, R: Record>(
    context: &Context<'_, T>,
    owner: &PipelineName,
) -> Result<Option<R>, RuleError> {
    Ok(records_of_accessories(&*context.tables, &Key::all(), owner, 1)?.pop())
}

fn observation<T: Tables>(
    context: &mut Context<'_, T>,
    seen: Observation,
) -> Result<(), RuleError> {
    Ok(context.tables.delete::<Observation>(&seen.key())?)
}

/// Calls `clean` on the next batch of records of `pipeline`, and returns whether there were any.
fn some<T: Tables, R: Record>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    clean: impl Fn(&mut Context<'_, T>, R) -> Result<(), RuleError>,
) -> Result<bool, RuleError> {
    let records: Vec<R> =
        context.tables.scan(&Scan::prefix(key(pipeline.as_str())), CLEANED_AT_ONCE_MAX)?;
    let has_any = !records.is_empty();
    records.into_iter().try_for_each(|record| clean(context, record))?;
    Ok(has_any)
}

fn build<T: Tables>(
    context: &mut Context<'_, T>,
    id: BuildId,
    to: Option<&Successor>,
) -> Result<(), RuleError> {
    let build = context.build(id)?;
    remove_build(context.tables, id)?;
    let Some(to) = to else { return Ok(()) };
    let release = build.release.as_ref().map(|id| to.release(id));
    let build = Build { pipeline: to.name.clone(), release, revision: context.index, ..build };
    context.tables.put(&build)?;
    index::update(context.tables, None, Some(&build))?;

    let by_commit = BuildByCommit::of(&build);
    if !build.cause.is_repetition()
        && context
            .tables
            .get::<BuildByCommit>(&by_commit.key())?
            .is_none_or(|newest| newest.build < id)
    {
        context.tables.put(&by_commit)?;
    }
    Ok(())
}

fn rollout<T: Tables>(
    context: &mut Context<'_, T>,
    listed: RolloutByPipeline,
    to: Option<&Successor>,
) -> Result<(), RuleError> {
    context.tables.delete::<RolloutByPipeline>(&listed.key())?;
    let Some(to) = to else { return Ok(record::remove(context.tables, listed.rollout)?) };
    let mut head = context.rollout_head(listed.rollout)?;
    for id in
        head.before_releases.iter_mut().flatten().chain(&mut head.stable).chain([&mut head.release])
    {
        *id = to.release(id);
    }
    head.pipeline = to.name.clone();
    head.revision = context.index;
    context.tables.put(&head)?;
    Ok(context.tables.put(&RolloutByPipeline { pipeline: head.pipeline, ..listed })?)
}

fn release<T: Tables>(
    context: &mut Context<'_, T>,
    release: Release,
    to: Option<&Successor>,
) -> Result<(), RuleError> {
    if let Some(to) = to {
        copy_release(context.tables, &release, to)?;
    }
    Ok(remove_release(context.tables, &release.id)?)
}

/// Copies a release to the successor, unless the successor already has it.
pub(crate) fn copy_release<T: Tables>(
    tables: &mut T,
    release: &Release,
    to: &Successor,
) -> Result<(), RuleError> {
    let id = to.release(&release.id);
    if tables.get::<Release>(&release_key(&id))?.is_some() {
        return Ok(());
    }
    let due_at = release.created_at.plus(uses::history_of(tables, &to.name)?);
    tables.put(&ArchiveEntry { due_at, what: Archivable::Release(id.clone()) })?;
    secret::lifecycle::copy_release(tables, &release.id, &id)?;
    tables.put(&Release { id, ..release.clone() })?;
    Ok(uses::add_release(tables, release)?)
}

/// Moves an artifact to the successor. Without a successor, the artifact expires now, unless a
/// release of another pipeline also contains it.
fn artifact<T: Tables>(
    context: &mut Context<'_, T>,
    listed: ArtifactByPipeline,
    to: Option<&Successor>,
) -> Result<(), RuleError> {
    context.tables.delete::<ArtifactByPipeline>(&listed.key())?;
    let digest = listed.digest;
    let by_digest = key(listed.digest.hex().as_str());
    let Some(artifact) = context.tables.get::<Artifact>(&by_digest)? else { return Ok(()) };
    if let Some(to) = to {
        put_artifact(context.tables, None, &Artifact { pipeline: to.name.clone(), ..artifact })?;
    } else if context.tables.get::<ArtifactUse>(&by_digest)?.is_none() {
        context.tables.delete::<ArtifactExpiry>(
            &ArtifactExpiry { expires_at: artifact.expires_at, digest }.key(),
        )?;
        context.tables.put(&ArtifactExpiry { expires_at: context.steady, digest })?;
        context.tables.put(&Artifact { expires_at: context.steady, ..artifact })?;
    }
    Ok(())
}

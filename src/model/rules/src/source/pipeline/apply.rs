//! Applies commands on pipelines, and records which refs were considered.

use std::collections::BTreeMap;

use swell_pipeline_file::paths::is_repository_path;
use swell_records::{
    build::BuildByCommit,
    event::{DataKey, EventKind},
    pipeline::{
        Address, AddressError, CONCURRENCY_MAX, ConsideredRef, Pipeline, PipelineAction,
        PipelineEdit, RETAINED_RELEASES_MAX, Retention, SKIPPED_AT_ONCE_MAX, SkipReason, Source,
        considered_key, scheduling::Scheduling,
    },
    rejection::{InvalidValue, Rejection, RuleError},
    release::Release,
    repository::{CommitId, Repository},
    rollout::FORMER_RELEASES_KEPT,
    tables::{Tables, TablesError, key},
    team::Owned,
    token::grant::{joined, joined_labels},
};
use swell_values::{
    ids::{BuildId, PipelineName},
    subject::Subject,
    units::Timestamp,
};

use super::{
    access_apply::edited_access,
    removal::{changeable, remove, rename, take_considered, take_name},
    scheduling_apply::edit_scheduling,
};
use crate::{
    authorization::ownership,
    context::{Context, invalid},
    source::trigger::apply::follow_source,
    workload::secret::lifecycle::{check_new_name, check_new_source},
};

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &PipelineAction,
) -> Result<Subject, RuleError> {
    match action {
        PipelineAction::Create { name, source, file, concurrency, supersede, retention, team } => {
            ownership::adopt(context, Owned::Pipeline(name.clone()))?;
            ownership::claim(context.tables, Owned::Pipeline(name.clone()), team.as_ref())?;
            let draft = Pipeline {
                name: name.clone(),
                source: source.clone(),
                access: Default::default(),
                file: file.clone(),
                concurrency: *concurrency,
                supersede: *supersede,
                scheduling: Scheduling::default(),
                cron: None,
                cron_served_until: Timestamp(0),
                retention: *retention,
                first_release: 1,
                next_release: 1,
                default_release: None,
                keeps_host_network: false,
                first_name: None,
                created_at: Timestamp(0),
                revision: 0,
            };
            create(context, draft)
        }
        PipelineAction::Edit { name, edit: wanted } => edit(context, name, wanted.clone()),
        PipelineAction::Rename { name, to } => rename(context, name, to),
        PipelineAction::Remove { name } => remove(context, name),
        PipelineAction::SkipTags { pipeline, tags, reason } => {
            skip_tags(context, pipeline, tags, *reason)
        }
        PipelineAction::SkipPush { git_ref, commit, pipelines } => {
            skip_push(context, git_ref, commit.as_ref(), pipelines)
        }
    }
}

fn create<T: Tables>(context: &mut Context<'_, T>, draft: Pipeline) -> Result<Subject, RuleError> {
    let subject = Subject::Pipeline(draft.name.clone());
    let first_release = take_name(context.tables, &draft.name)?;
    check_new_name(context, &draft.name)?;
    check(context, &draft)?;
    follow_source(context, &draft)?;

    let created_at = context.at;
    let revision = context.index;
    context.tables.put(&Pipeline {
        created_at,
        revision,
        first_release,
        next_release: first_release,
        ..draft
    })?;

    context.event(subject.clone(), EventKind::PipelineCreated);
    context.created.push(subject.clone());
    Ok(subject)
}

/// Checks the settings of a new or edited pipeline.
fn check<T: Tables>(context: &Context<'_, T>, draft: &Pipeline) -> Result<(), RuleError> {
    check_file(&draft.file)?;
    if !(1..=CONCURRENCY_MAX).contains(&draft.concurrency) {
        return Err(invalid("concurrency", format!("it must be between 1 and {CONCURRENCY_MAX}")));
    }

    check_retention(draft.retention)?;
    match &draft.source {
        Source::Hosted(repository) => {
            if context.tables.get::<Repository>(&key(repository.as_str()))?.is_none() {
                return Err(Rejection::NotFound(Subject::Repository(repository.clone())).into());
            }
        }
        Source::Remote(address) => {
            address.parse::<Address>().map_err(|error| match error {
                AddressError::Credentials => InvalidValue::CredentialsInSource.into(),
                AddressError::Malformed => invalid("source", error.to_string()),
            })?;
        }
    }
    Ok(())
}

fn check_retention(retention: Retention) -> Result<(), RuleError> {
    if retention.releases < FORMER_RELEASES_KEPT as u32 {
        let least = format!(
            "at least {FORMER_RELEASES_KEPT} releases must be kept, or there is nothing to roll back to"
        );
        return Err(invalid("retention", least));
    }
    if retention.releases > RETAINED_RELEASES_MAX {
        return Err(invalid(
            "retention",
            format!("at most {RETAINED_RELEASES_MAX} releases can be kept"),
        ));
    }
    Ok(())
}

fn edit<T: Tables>(
    context: &mut Context<'_, T>,
    name: &PipelineName,
    edit: PipelineEdit,
) -> Result<Subject, RuleError> {
    let before = changeable(context, name)?;
    let mut after = Pipeline {
        source: edit.source.unwrap_or_else(|| before.source.clone()),
        access: edited_access(before.access.clone(), *edit.access)?,
        file: edit.file.unwrap_or_else(|| before.file.clone()),
        concurrency: edit.concurrency.unwrap_or(before.concurrency),
        supersede: edit.supersede.unwrap_or(before.supersede),
        retention: Retention {
            releases: edit.retention_releases.unwrap_or(before.retention.releases),
            age: edit.retention_age.unwrap_or(before.retention.age),
            history: edit.retention_history.unwrap_or(before.retention.history),
        },
        revision: context.index,
        ..before.clone()
    };

    edit_scheduling(&mut after, *edit.scheduling, context.steady)?;
    check(context, &after)?;
    if after.source != before.source {
        check_new_source(context, name)?;
        // The new repository may not contain the commits that the branches pointed to.
        take_considered(context.tables, name)?;
        after.default_release = None;
        follow_source(context, &after)?;
    }

    let subject = Subject::Pipeline(name.clone());
    if context.edited(&subject, EventKind::PipelineEdited, settings(&before), settings(&after)) {
        context.tables.put(&after)?;
    }
    Ok(subject)
}

/// The settings as events show them.
fn settings(pipeline: &Pipeline) -> [(&'static str, String); 10] {
    let Retention { releases, age, history } = pipeline.retention;
    let source = match &pipeline.source {
        Source::Hosted(repository) => Subject::Repository(repository.clone()).to_string(),
        Source::Remote(address) => address.clone(),
    };
    [
        ("source", source),
        ("access", pipeline.access.summary()),
        ("file", pipeline.file.clone()),
        ("concurrency", pipeline.concurrency.to_string()),
        ("supersede", pipeline.supersede.to_string()),
        ("hotfix", joined(&pipeline.scheduling.hotfix)),
        ("background", joined(&pipeline.scheduling.background)),
        ("runner_labels", joined_labels(&pipeline.scheduling.runner_labels)),
        ("cron", joined(&pipeline.cron)),
        ("retention", format!("{releases} releases, {age}, history {history}")),
    ]
}

fn check_file(file: &str) -> Result<(), RuleError> {
    if is_repository_path(file) {
        return Ok(());
    }
    Err(invalid(
        "file",
        format!("`{file}` is not a path within the repository, such as `services/shop/swell.toml`"),
    ))
}

fn skip_push<T: Tables>(
    context: &mut Context<'_, T>,
    git_ref: &str,
    commit: Option<&CommitId>,
    pipelines: &BTreeMap<PipelineName, SkipReason>,
) -> Result<Subject, RuleError> {
    if pipelines.len() > SKIPPED_AT_ONCE_MAX {
        return Err(invalid(
            "pipelines",
            format!("at most {SKIPPED_AT_ONCE_MAX} pipelines can skip a push at once"),
        ));
    }

    let mut subject = Subject::Cluster;
    for (name, reason) in pipelines {
        if context.tables.get::<Pipeline>(&key(name.as_str()))?.is_none() {
            // The pipeline was removed after the command was proposed. That must not affect the
            // other pipelines.
            continue;
        }
        consider(context, name, git_ref, commit, Some(*reason))?;
        subject = Subject::Pipeline(name.clone());
        let event = context.event(subject.clone(), EventKind::PipelinePushSkipped);
        event.data(DataKey::Ref, git_ref).data(DataKey::Reason, reason.name());
        if let Some(commit) = commit {
            event.data(DataKey::Commit, commit);
        }
    }
    Ok(subject)
}

fn skip_tags<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    tags: &BTreeMap<String, Option<CommitId>>,
    reason: SkipReason,
) -> Result<Subject, RuleError> {
    context.pipeline(pipeline)?;
    if tags.len() > SKIPPED_AT_ONCE_MAX {
        let why = format!("at most {SKIPPED_AT_ONCE_MAX} tags can be skipped at once");
        return Err(invalid("tags", why));
    }
    for (git_ref, commit) in tags {
        consider(context, pipeline, git_ref, commit.as_ref(), Some(reason))?;
    }

    let subject = Subject::Pipeline(pipeline.clone());
    if let Some((git_ref, Some(commit))) = tags.last_key_value() {
        context
            .event(subject.clone(), EventKind::PipelinePushSkipped)
            .data(DataKey::Ref, git_ref)
            .data(DataKey::Reason, reason.name())
            .data(DataKey::Commit, commit)
            .data(DataKey::Count, tags.len());
    }
    Ok(subject)
}

/// Records that `git_ref` was considered at `commit`, or that it was deleted. Returns whether the
/// ref has moved.
pub(crate) fn consider<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    git_ref: &str,
    commit: Option<&CommitId>,
    skipped: Option<SkipReason>,
) -> Result<bool, RuleError> {
    let ref_key = considered_key(pipeline, git_ref);
    let before: Option<ConsideredRef> = context.tables.get(&ref_key)?;
    if before.as_ref().map(|before| &before.commit) == commit {
        return Ok(false);
    }

    let Some(commit) = commit else {
        context.tables.delete::<ConsideredRef>(&ref_key)?;
        return Ok(true);
    };
    let is_reset = context
        .tables
        .get::<BuildByCommit>(&BuildByCommit::key_of(pipeline, commit, git_ref))?
        .is_some();

    let (before_skips, deploys_from) = match (before, skipped) {
        (Some(before), Some(SkipReason::NoMatchingPath)) => (
            if before.skipped.is_none() { Some(before.commit) } else { before.before_skips },
            before.deploys_from,
        ),
        (Some(before), None) if !is_reset => (None, before.deploys_from),
        _ => (None, BuildId(context.cluster.next_build)),
    };

    let pipeline = pipeline.clone();
    let git_ref = git_ref.to_owned();
    let commit = commit.clone();
    context.tables.put(&ConsideredRef {
        pipeline,
        git_ref,
        commit,
        skipped,
        before_skips,
        deploys_from,
    })?;
    Ok(true)
}

/// If `release` was built by hand from a push that was skipped, makes its commit the last built one
/// of the ref, so that a retry of an older commit cannot replace it.
pub(crate) fn record_built_skip<T: Tables>(
    tables: &mut T,
    release: &Release,
) -> Result<(), TablesError> {
    let head: Option<ConsideredRef> =
        tables.get(&considered_key(&release.id.pipeline, &release.git_ref))?;
    match head.filter(|head| head.commit == release.commit && head.skipped.is_some()) {
        Some(head) => {
            tables.put(&ConsideredRef { before_skips: Some(release.commit.clone()), ..head })
        }
        None => Ok(()),
    }
}
